"""The signed records that every node keeps, and which keys are members by them. Pure."""

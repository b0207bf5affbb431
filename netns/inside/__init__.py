"""Programs that the lab sends to an appliance, and runs there with the appliance's Python."""

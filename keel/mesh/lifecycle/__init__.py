"""The flows by which members come and go: create, invite, join, leave, remove and trust."""

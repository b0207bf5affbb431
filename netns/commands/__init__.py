"""The commands of the lab. The scripts in netns/ and the targets of lab.mk call them."""

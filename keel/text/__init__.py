"""Text from people and programs, and text for a terminal."""

"""An exhaustive search of the promotion rule's states."""

"""`keel mesh replace`: removes dead members, repairs what died with them, and invites new ones."""

"""How records are stored and sent, today and by earlier releases."""

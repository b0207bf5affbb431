"""The command line: the commands, the parser, and the formatting of output."""

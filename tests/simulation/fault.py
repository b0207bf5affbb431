"""The error that ends a simulation."""


class Fault(BaseException):
    """keel has broken a rule. No handler of keel may catch this, so it is no Exception.

    `kind` leaves out the names of members, so that a shorter sequence can show the same fault.
    """

    def __init__(self, kind, detail=""):
        super().__init__(kind, detail)
        self.kind = kind
        self.detail = detail


class Unexpected(Fault):
    """A stored sequence has not run as it is written, so a shorter one would show nothing."""

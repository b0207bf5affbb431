"""The line of a program's output that an error quotes, and the command that its hint names."""

from keel.results.errors import ProcFailed
from tests.cases import cases

NFT = "Error: Could not process rule: Operation not permitted"
IP = "RTNETLINK answers: Permission denied"
JOB = "Job for x.service failed because the control process exited with error code."
SEE = 'See "systemctl status x.service" and "journalctl -xeu x.service" for details.'


@cases(
    "command, output, cause, hint",
    {
        "nft": ("nft -f -", f"{NFT}\n udp dport set 1\n ^^^^^^^^^", NFT, "keel mesh doctor"),
        "ip": ("ip -batch -", f"{IP}\nCommand failed -:1", IP, "keel mesh doctor"),
        "systemctl": ("systemctl start x", f"{JOB}\n{SEE}", JOB, "systemctl status x.service"),
        "others": ("wg show", "a warning\nthe error", "the error", "wg show"),
    },
)
def test_the_cause_is_quoted(command, output, cause, hint):
    error = ProcFailed(command.split(), 1, output)
    assert error.summary().endswith(f"status 1: {cause}")
    assert f"`{hint}`" in error.remedy()

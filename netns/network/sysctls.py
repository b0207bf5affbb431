"""The `net.*` settings of Debian 13 that the lab gives to each appliance.

A new network namespace has the defaults of this machine's kernel, and inherits some of this
machine's own settings. The lab writes only to the appliance's namespace.
"""

from __future__ import annotations

from pathlib import Path

CONGESTION_CONTROL = "net.ipv4.tcp_congestion_control"
ALLOWED = Path("/proc/sys/net/ipv4/tcp_allowed_congestion_control")

KERNEL = {
    "net.ipv4.tcp_rmem": "4096 131072 6291456",
    "net.ipv4.tcp_wmem": "4096 16384 4194304",
    "net.ipv4.tcp_limit_output_bytes": "1048576",
    "net.ipv4.ip_forward": "0",
    "net.ipv4.conf.all.rp_filter": "0",
}
"""The defaults of Debian's kernel."""
PACKAGED = {"net.ipv4.conf.default.rp_filter": "2"}
"""From the package linux-sysctl-defaults, which the lab's minimal images lack."""


def algorithm() -> str:
    """Return the appliances' default congestion control, which is CUBIC if this machine allows it.

    Reno is always allowed, and like CUBIC it slows down at every lost packet.
    """
    return "cubic" if "cubic" in ALLOWED.read_text().split() else "reno"


def script() -> str:
    """Return a script that applies the settings to the current network namespace."""
    settings = KERNEL | PACKAGED | {CONGESTION_CONTROL: algorithm()}
    return "".join(
        f"echo {value} >/proc/sys/{key.replace('.', '/')}\n" for key, value in settings.items()
    )

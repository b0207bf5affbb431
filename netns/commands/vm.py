"""`netns/vm` boots Debian 13's kernel in QEMU, and runs netns.commands.guest there.

The guest has no network. Its disk is made for each run from the lab's image layers:

    /            the layer `guest`
    /appliance   the tree of an appliance, with the checkout's packages
    /keel        the checkout
    /results     a directory of this machine, which is kept if the run fails
"""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from netns.commands import guest
from netns.commands.cli import EXPECTED
from netns.images import image, sources
from netns.images.image import say
from netns.machines.lab import layers_of

LONGEST_SECONDS = 2 * 3600
KVM_SECONDS = 15  # With a working KVM, the kernel boots in a second or two.
KVM = ("-accel", "kvm", "-cpu", "host")
EMULATION = ("-accel", "tcg,thread=multi", "-cpu", "qemu64,+ssse3,+sse4.1,+sse4.2,+popcnt")
KERNEL_OPTIONS = (
    "console=ttyS0 quiet panic=-1"
    " cryptomgr.notests mitigations=off init_on_alloc=0 norandmaps"  # These options save time.
)

# An emulated processor is about thirty times slower. Three members then miss their timeouts, and
# the retries keep the guest overloaded. So the guest takes its time stamp counter for one of
# 7.5 GHz. On a real counter of 2.5 GHz, the guest's clock runs at a third of the real speed.
SLOW_CLOCK = "tsc_early_khz=7500000 tsc=reliable"

# The kernel rewrites its own code when a netfilter hook gets its first chain or loses its last one.
# With one thread for each processor, QEMU 7.2 can keep its translation of the half-written code if
# another processor runs that code meanwhile. The guest then panics with `Oops: int3`. So the guest
# gives each hook a chain before any packet is sent. These chains have no rules, and the appliances
# have their own network namespaces.
HOLD_HOOKS = """\
table netdev held {
    chain ingress { type filter hook ingress device lo priority 0; }
    chain egress { type filter hook egress device lo priority 0; }
}
table inet held {
    chain prerouting { type filter hook prerouting priority 0; }
    chain input { type filter hook input priority 0; }
    chain forward { type filter hook forward priority 0; }
    chain output { type filter hook output priority 0; }
    chain postrouting { type filter hook postrouting priority 0; }
}"""

# The guest runs no systemd outside the appliances. The kernel loads further modules on demand.
INIT = f"""\
#!/bin/sh -e
export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LANG=C.UTF-8 KEEL_PATIENCE=3 NO_COLOR=1
trap 'sync; echo o > /proc/sysrq-trigger; sleep 60' EXIT
mountpoint -q /proc || mount -t proc proc /proc
mountpoint -q /dev || mount -t devtmpfs devtmpfs /dev
mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mount -t tmpfs tmpfs /run
mkdir -p /dev/pts /dev/shm
mount -t devpts devpts /dev/pts
mount -t tmpfs tmpfs /dev/shm
modprobe -a 9pnet_virtio virtio_rng tun
mount -t 9p -o trans=virtio results {guest.RESULTS}
echo '{HOLD_HOOKS}' | nft -f -
stty -onlcr
cd /keel
python3 -m netns.commands.guest
"""

# $1 the guest's layers, $2 an appliance's layers, $3 an empty directory, $4 the disk.
MAKE_DISK = f"""
mount -t overlay overlay -o "lowerdir=$1" "$3"
mount -t overlay overlay -o "lowerdir=$2" "$3{guest.APPLIANCE}"
mkfs.ext4 -q -O ^has_journal -d "$3" "$4" 3G > /dev/null
"""


def make_disk(scratch: Path) -> Path:
    """Write the guest's disk into an empty directory, and return its path."""
    top = scratch / "top"
    for directory in (guest.APPLIANCE, guest.RESULTS):
        (top / directory.name).mkdir(parents=True)
    sources.copy_everything(top / "keel")
    (top / "init").write_text(INIT)
    (top / "init").chmod(0o755)
    stacks = ([top, *image.roots("guest")], layers_of("appliance"))
    lower = [":".join(map(str, layers)) for layers in stacks]
    merged = scratch / "merged"
    merged.mkdir()
    disk = scratch / "disk"
    argv = ["unshare", "--mount", "--propagation", "private", "sh", "-euc", MAKE_DISK, "disk"]
    subprocess.run([*argv, *lower, merged, disk], check=True)
    return disk


def qemu(boot: Path, accelerator: tuple[str, ...], log: Path = Path(os.devnull)) -> list[str]:
    """Return the command for a machine without a disk. Its console goes to stdout and to `log`."""
    return [
        *("qemu-system-x86_64", *accelerator, "-smp", "2", "-m", "4096", "-no-reboot"),
        *("-nodefaults", "-display", "none", "-nic", "none"),
        *("-chardev", f"stdio,id=console,logfile={log}", "-serial", "chardev:console"),
        *("-kernel", str(boot / "vmlinuz")),
    ]


def kvm_works(boot: Path) -> bool:
    """Return whether the kernel boots until it fails to mount a root. Nested KVM may hang."""
    argv = [*qemu(boot, KVM), "-append", KERNEL_OPTIONS]
    try:
        done = subprocess.run(
            argv, stdin=subprocess.DEVNULL, capture_output=True, timeout=KVM_SECONDS, check=False
        )
    except subprocess.TimeoutExpired:
        return False
    return b"Unable to mount root" in done.stdout


def run_guest(disk: Path, results: Path) -> None:
    """Boot the disk, and wait until the guest has powered off."""
    boot = image.layer("guest") / "root/boot"
    has_kvm = kvm_works(boot)
    say("booting the guest with KVM" if has_kvm else "KVM does not work here; emulating the guest")
    options = KERNEL_OPTIONS if has_kvm else f"{KERNEL_OPTIONS} {SLOW_CLOCK}"
    argv = [
        *qemu(boot, KVM if has_kvm else EMULATION, results / "console"),
        *("-initrd", str(boot / "initrd"), "-device", "virtio-rng-pci"),
        *("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"),
        *("-virtfs", f"local,path={results},mount_tag=results,security_model=none"),
        *("-append", f"root=/dev/vda rootfstype=ext4 rw init=/init {options}"),
    ]
    try:
        subprocess.run(argv, stdin=subprocess.DEVNULL, timeout=LONGEST_SECONDS, check=True)
    except subprocess.TimeoutExpired:
        say(f"the guest did not finish in {LONGEST_SECONDS} s")
    except subprocess.CalledProcessError as error:
        say(f"QEMU exited with status {error.returncode}")


def run() -> int:
    """Build the disk and run the guest. Keep the results unless every step has passed."""
    begun = time.monotonic()
    failures = image.cache() / "failures"
    failures.mkdir(exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".vm.", dir=image.cache()) as scratch:
        disk = make_disk(Path(scratch))
        results = Path(scratch, "results")
        results.mkdir()
        run_guest(disk, results)
        minutes = (time.monotonic() - begun) / 60
        if (results / guest.PASSED.name).exists():
            say(f"passed in {minutes:.0f} min")
            return 0
        kept = results.rename(failures / f"vm-{time.strftime('%Y%m%dT%H%M%S')}")
    say(f"failed after {minutes:.0f} min; the guest's logs are in {kept}")
    return 1


def main() -> int:
    """Return 0 if every step in the guest passed."""
    if os.geteuid() != 0:
        sys.stderr.write("netns/vm: error: the lab requires root\n")
        return 77
    for ending in (signal.SIGTERM, signal.SIGHUP):  # Like Ctrl-C, end QEMU and delete the disk.
        signal.signal(ending, signal.default_int_handler)
    try:
        return run()
    except KeyboardInterrupt:
        sys.stderr.write("netns/vm: error: interrupted\n")
        return 128 + signal.SIGINT
    except EXPECTED as error:
        sys.stderr.write(f"netns/vm: error: {error}\n")
        return 1

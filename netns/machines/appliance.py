"""One appliance, which is a systemd-nspawn container with an overlay file system as its disk.

All access goes through the anchor: nsenter enters its mount namespace, and /proc/PID/root shows its
files.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import shutil
import subprocess
import time
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from netns.machines import anchor, memory_limit
from netns.machines.process import SHORT_PATIENCE_SECONDS, copy, resume_nsenter, run
from netns.machines.real_disk import RealDisk
from netns.network import sysctls
from netns.network.topology import Mode, Name, Node, spec

SPEC = "etc/keel/spec.yaml"
PACKAGED_SPEC = "usr/share/keel/spec.yaml"
LOGIN_SETTINGS = "etc/profile.d/lab.sh"  # If this file exists, it applies to every command.
WAITS_FOR_OTHERS = "etcd.service"
PASSES = frozenset(
    f"keel-mesh-{name}.service" for name in ("sync", "etcd", "etcd-fast", "alert")
)  # Timers start these services repeatedly, especially while etcd waits for its quorum.
ENVIRONMENT = (
    "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
    "HOME=/root",
    "LANG=C.UTF-8",
    "TERM=dumb",
)

# $1 name, $2 lower directories. The upper directory survives a power cut and is the appliance's
# disk.
MOUNT = """
set -eu
disk=/run/lab/$1
mkdir -p "$disk/upper" "$disk/work" "$disk/root"
mount -t overlay overlay "$disk/root" \
    -o "lowerdir=$2,upperdir=$disk/upper,workdir=$disk/work,index=off,metacopy=off,redirect_dir=off"
"""

# $1 directory, $2 megabytes. The mount is outside the appliance, so it survives a power cut.
ADD_FILE_SYSTEM = """
set -eu
mv "$1" "$1.moving"
mkdir "$1"
mount -t tmpfs -o "size=$2m" data "$1"
cp -aT "$1.moving" "$1"
rm -r "$1.moving"
"""

# $1 the data disk's directory, $2 its mount point. RealDisk expects the layout of an appliance.
FILL_DATA_DISK = """
mkdir "$1"
touch "$1/console"
cp -a "$2" "$1/upper"
echo "$2" >"$1.target"
"""
ATTACH_DATA_DISK = 'mount --bind "$1/upper" "$(cat "$1.target")"'

# $1 name. Gives the appliance a small, separate TCP hash table, whose size is set in the parent
# namespace (Linux 6.1). Otherwise every read of /proc/net/tcp6 walks this machine's whole table.
ADD_NAMESPACE = """
size=/proc/sys/net/ipv4/tcp_child_ehash_entries
[ ! -w $size ] || echo 1024 > $size
exec ip netns add "$1"
"""

# $1 name. A new user namespace owns the network, as in an unprivileged container.
# The shell does not report a process that SIGPIPE has ended.
ADD_UNPRIVILEGED_NAMESPACE = """
unshare --user --map-root-user --net sh -c 'echo $$; exec sleep infinity' | {
    read -r pid
    trap 'kill -s PIPE "$pid"' EXIT
    ip netns attach "$1" "$pid"
}
"""

# $1 name, $2 machine name, $3 control group. systemd-nspawn keeps running as a child of the anchor.
# Unlike --private-network, --network-namespace-path does not imply CAP_NET_ADMIN.
# Without bpf(2), systemd would silently ignore IPAddressDeny= and DevicePolicy= in every unit.
# A killed systemd-nspawn 257 leaves its mount in unix-export, which prevents the next boot.
BOOT = """
set -eu
group=/sys/fs/cgroup/$3
mkdir -p "$group"
echo $$ > "$group/cgroup.procs"
leftover=/run/systemd/nspawn/unix-export/$2
! mountpoint -q "$leftover" || umount "$leftover"
export SYSTEMD_NSPAWN_API_VFS_WRITABLE=network
setsid systemd-nspawn -q -D "/run/lab/$1/root" --machine="$2" --hostname="$1" --boot \
    --register=no --keep-unit --network-namespace-path="/run/netns/$1" \
    --capability=CAP_NET_ADMIN --bind=/dev/net/tun --system-call-filter=bpf \
    --console=pipe --link-journal=no --resolv-conf=off --timezone=off \
    </dev/null >>"/run/lab/$1/console" 2>&1 &
"""


class NotRunning(Exception):
    def __init__(self, name: Name) -> None:
        super().__init__(f"appliance {name} is not running\nhint: run `netns/lab start {name}`")


@dataclass(frozen=True, slots=True, kw_only=True)
class Machine:
    """An appliance of a running lab."""

    node: Node
    instance: str
    anchor_pid: int

    @property
    def name(self) -> Name:
        return self.node.name

    @property
    def disk(self) -> Path:
        """The directory with `root` (the tree), `upper` (its changes) and `console` (the log)."""
        return anchor.disks(self.anchor_pid) / self.name

    @property
    def real_disk(self) -> RealDisk:
        return RealDisk(
            name=self.name,
            lab_group=group_of(self.instance),
            anchor_pid=self.anchor_pid,
            run_in_lab=self._within,
        )

    @property
    def _memory_file(self) -> Path:
        """The file with the appliance's megabytes, if its memory is limited."""
        return self.disk.with_suffix(".memory")

    @property
    def _group(self) -> str:
        return f"{group_of(self.instance)}/{self.name}"

    @property
    def _group_directory(self) -> Path:
        return Path(f"/proc/{self.anchor_pid}/root{anchor.CONTROL_GROUPS}/{self._group}")

    def create(self, lower: Sequence[Path], mode: Mode, *, packaged_spec: bool = False) -> None:
        """Create the disk, with the files that an installer would write.

        With `packaged_spec`, the spec is the one that the package installs, apart from the mode.
        An image without keel then has no spec.
        """
        self.mount(lower)
        machine_id = hashlib.sha256(f"{self.instance} {self.name}".encode()).hexdigest()[:32]
        hosts = f"127.0.0.1 localhost\n::1 localhost ip6-localhost\n127.0.1.1 {self.name}\n"
        files = {
            "etc/hostname": f"{self.name}\n",
            "etc/hosts": hosts,
            "etc/machine-id": f"{machine_id}\n",
        }
        if not packaged_spec:
            files[SPEC] = spec(self.node, mode)
        elif (self.disk / "root" / PACKAGED_SPEC).exists():
            files[SPEC] = self._packaged(mode)
        for path, text in files.items():
            target = self.disk / "root" / path
            target.parent.mkdir(parents=True, exist_ok=True)
            target.write_text(text)

    def _packaged(self, mode: Mode) -> str:
        text = (self.disk / "root" / PACKAGED_SPEC).read_text()
        return text.replace(f"mode: {Mode.CLOUD_ADVANCED}", f"mode: {mode}")

    def mount(self, lower: Sequence[Path]) -> None:
        """Mount the disk. An existing upper directory is kept."""
        self._within("sh", "-c", MOUNT, "mount", self.name, ":".join(map(str, lower)))

    def unmount(self) -> None:
        self._within("umount", "--lazy", f"{anchor.DISKS}/{self.name}/root")

    def replace_disk(self, upper: Path, lower: Sequence[Path]) -> None:
        """Give the appliance, which must be off, a copy of another disk's upper directory."""
        self.unmount()
        for part in ("upper", "work"):
            shutil.rmtree(self.disk / part)
        copy(upper, self.disk / "upper")
        self.mount(lower)

    def add_file_system(self, path: str, megabytes: int) -> None:
        """Move a directory of the appliance, which must be off, to a file system of its own.

        Snapshots and clones do not include that file system. Beside a real disk, it is real too.
        """
        directory = f"{anchor.DISKS}/{self.name}/root{path}"
        if not self.real_disk.exists():
            self._within("sh", "-c", ADD_FILE_SYSTEM, "add", directory, str(megabytes))
            return
        self._within("sh", "-euc", FILL_DATA_DISK, "fill", self._data_directory, directory)
        self._data_disk.create("ext4", megabytes)
        self._within("sh", "-euc", ATTACH_DATA_DISK, "attach", self._data_directory)

    def lose_unsynced_data(self, lower: Sequence[Path]) -> None:
        """Complete a power cut for the real disks."""
        self.real_disk.lose_unsynced_data()
        self.mount(lower)
        if self._data_disk.exists():
            self._data_disk.lose_unsynced_data()
            self._within("sh", "-euc", ATTACH_DATA_DISK, "attach", self._data_directory)

    @property
    def _data_disk(self) -> RealDisk:
        return replace(self.real_disk, name=f"{self.name}-data")

    @property
    def _data_directory(self) -> str:
        return str(anchor.DISKS / self._data_disk.name)

    def can_limit_memory(self) -> bool:
        return memory_limit.is_available(self._group_directory)

    def limit_memory(self, megabytes: int) -> None:
        """Limit the memory from the next boot on. The appliance must have a real disk."""
        if not memory_limit.is_v1():  # cgroup v2 charges a loop device's new pages to the writer.
            self.real_disk.allocate()
        self._memory_file.write_text(str(megabytes))
        memory_limit.show_in_meminfo(self.disk / "root", megabytes)
        self._within("sync", "--file-system", f"{anchor.DISKS}/{self.name}")

    def memory_kills(self) -> int:
        """Return the kernel's kills for lack of memory since the boot of a limited appliance."""
        return memory_limit.kills(self._group_directory)

    def add_namespace(self, *, unprivileged: bool = False) -> None:
        """Create the appliance's network namespace, with Debian's settings."""
        script = ADD_UNPRIVILEGED_NAMESPACE if unprivileged else ADD_NAMESPACE
        self._within("unshare", "--net", "sh", "-c", script, "add", self.name)
        self._within("nsenter", f"--net=/run/netns/{self.name}", "sh", "-ec", sysctls.script())

    def delete_namespace(self) -> None:
        """Discard interfaces, addresses, routes, rules and sysctls, as a power cut does."""
        if Path(f"/proc/{self.anchor_pid}/root/run/netns/{self.name}").exists():
            self._within("ip", "netns", "delete", self.name)

    def boot(self) -> None:
        """Start systemd, without waiting for the boot to finish."""
        argv = ["sh", "-c", BOOT, "boot", self.name, f"{self.instance}-{self.name}", self._group]
        command = within(self.anchor_pid, argv)
        if self._memory_file.exists():
            megabytes = int(self._memory_file.read_text())
            command = [*memory_limit.create(self._group_directory, megabytes), *command]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL)

    def cut_power(self) -> None:
        """Kill all processes of the appliance, and wait until they have exited.

        The control groups are removed too. Linux 6.18 kills any process that is later started in a
        group that was killed once.
        """
        group = self._group_directory
        if not group.exists():
            return
        (group / "cgroup.kill").write_text("1")
        if self.real_disk.exists():
            self.real_disk.thaw()
        deadline = time.monotonic() + SHORT_PATIENCE_SECONDS
        while "populated 1" in (group / "cgroup.events").read_text():
            if time.monotonic() > deadline:
                raise TimeoutError(
                    f"the processes of appliance {self.name} did not exit after SIGKILL"
                )
            resume_nsenter()
            time.sleep(0.02)
        for directory, _, _ in os.walk(group, topdown=False):
            Path(directory).rmdir()
        memory_limit.sweep(self._group)

    def freeze(self, *, frozen: bool) -> None:
        """Suspend or resume all processes of the appliance."""
        (self._group_directory / "cgroup.freeze").write_text("1" if frozen else "0")

    def leader(self) -> int | None:
        """Return the PID of the appliance's systemd on this machine, or None if it is off."""
        for group in ("payload/init.scope", "payload", "init.scope", ""):
            with contextlib.suppress(OSError):
                for pid in (self._group_directory / group / "cgroup.procs").read_text().split():
                    status = Path(f"/proc/{pid}/status").read_text()
                    nested = next(
                        line for line in status.splitlines() if line.startswith("NSpid:")
                    ).split()[1:]
                    if nested[-1] == "1":
                        return int(pid)
        return None

    def cpu_seconds(self) -> float:
        """Return the CPU seconds that the running appliance has used since its boot."""
        return anchor.cpu_seconds(self.anchor_pid, self._group)

    def runnable_threads(self) -> int:
        """Count the appliance's threads that are running, or waiting for a processor."""
        count = 0
        for directory, _, _ in os.walk(self._group_directory):
            with contextlib.suppress(OSError):  # The group or a thread has gone.
                for thread in Path(directory, "cgroup.threads").read_text().split():
                    state = Path(f"/proc/{thread}/stat").read_text().rpartition(") ")[2]
                    count += state.startswith("R")
        return count

    def processes_of(self, unit: str) -> list[int]:
        """Return the PIDs of a service's processes on this machine."""
        listed = self._group_directory / "payload/system.slice" / unit / "cgroup.procs"
        try:
            return [int(pid) for pid in listed.read_text().split()]
        except OSError:  # The service is not running.
            return []

    def command(self, argv: Sequence[str]) -> list[str]:
        """Return the host command that runs `argv` on the appliance. Raises NotRunning.

        The command has only the capabilities of the appliance's systemd, because the clock and the
        kernel modules are shared with the host.
        """
        leader = self.leader()
        if leader is None:
            raise NotRunning(self.name)
        enter = ["nsenter", "-t", str(leader), "-m", "-u", "-i", "-n", "-p", "--"]
        bounded = ["setpriv", f"--bounding-set={surplus(leader)}"]
        if (self.disk / "root" / LOGIN_SETTINGS).exists():
            argv = ["sh", "-c", f'. /{LOGIN_SETTINGS}; exec "$@"', "login", *argv]
        return [*enter, *bounded, "env", "-i", *ENVIRONMENT, *argv]

    def network_command(self, argv: Sequence[str]) -> list[str]:
        """Return a command that runs `argv` with the host's files and the appliance's network."""
        return within(self.anchor_pid, ["ip", "netns", "exec", self.name, *argv])

    def booted(self) -> bool:
        """Return whether the boot has finished. etcd may still be waiting for its quorum."""
        try:
            command = self.command(["systemctl", "is-system-running"])
        except NotRunning:
            return False
        verdict = run(command, timeout=SHORT_PATIENCE_SECONDS).stdout.strip()
        if verdict == "starting":
            jobs = self.command(["systemctl", "list-jobs", "--no-legend", "--plain"])
            return only_waits(run(jobs, timeout=SHORT_PATIENCE_SECONDS).stdout)
        return verdict in ("running", "degraded")

    def failed_units(self) -> list[str]:
        argv = ["systemctl", "--failed", "--plain", "--no-legend"]
        return run(self.command(argv), timeout=SHORT_PATIENCE_SECONDS).stdout.splitlines()

    def _within(self, *argv: str) -> None:
        subprocess.run(within(self.anchor_pid, argv), check=True, stdin=subprocess.DEVNULL)


def only_waits(jobs: str) -> bool:
    """Return whether etcd is the only running job in `systemctl list-jobs`, apart from PASSES."""
    rows = [line.split() for line in jobs.splitlines()]
    running = {unit for _, unit, _, state in rows if state == "running"}
    return running - PASSES == {WAITS_FOR_OTHERS}


def surplus(leader: int) -> str:
    """Return setpriv's argument that drops the capabilities which the process `leader` lacks."""
    has, may = (_bounding_set(pid) for pid in ("self", str(leader)))
    extra = has & ~may
    return ",".join(f"-cap_{bit}" for bit in range(extra.bit_length()) if extra >> bit & 1)


def _bounding_set(pid: str) -> int:
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.partition("CapBnd:")[2].split()[0], 16)


def within(anchor_pid: int, argv: Sequence[str]) -> list[str]:
    """Return the host command that runs `argv` in the lab's namespaces."""
    return ["nsenter", "-t", str(anchor_pid), "-m", "-p", "--", *argv]


def group_of(instance: str) -> str:
    """Return the control group that contains all appliances of a lab."""
    return f"keel-lab.{instance}"

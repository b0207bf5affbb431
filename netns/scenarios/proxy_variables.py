"""The proxy variables point to a closed port everywhere. keel and etcd must ignore them."""

from functools import partial

from netns.machines.lab import Lab
from netns.machines.process import PATIENCE_SECONDS
from netns.network.topology import Name, names
from netns.scenario import Report
from netns.steps import etcdcluster, mesh

NAME = "proxy_variables"
LINK = "2ms,0ms,0%"

EVERYONE = names(3)
A, B, C = EVERYONE
DEAD = "http://127.0.0.1:9"
VARIABLES = tuple(
    f"{case(name)}={DEAD}"
    for name in ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY")
    for case in (str.upper, str.lower)
)
RESTARTS = 20
RESTARTS_SECONDS = 600
STEPS = """\
set -eu
for number in $(seq 1 @RESTARTS@); do
    systemctl restart etcd.service
    # If b was the leader, a write during the election fails.
    until etcdctl --command-timeout=60s put restarted "$number" >/dev/null 2>&1; do sleep 1; done
    curl --silent --fail --noproxy '*' --max-time 60 --cacert "$ETCDCTL_CACERT" \\
        --cert "$ETCDCTL_CERT" --key "$ETCDCTL_KEY" --data '{}' \\
        "$ETCDCTL_ENDPOINTS/v3/maintenance/status" >/dev/null
done
"""


def run(lab: Lab, report: Report) -> None:
    for name in EVERYONE:
        poison(lab, report, name)
    output = lab.exec(A, ["env", *VARIABLES, "keel", "mesh", "create"])
    report.expect(output.returncode == 0, "a has created the mesh")
    mesh.take_key(lab, A)
    for name in (B, C):
        token = mesh.invite(lab, A)
        argv = ["env", *VARIABLES, "keel", "mesh", "join", "--token-file", "-"]
        lab.exec(name, argv, input=f"{token}\n")
        report.note(f"{name} has joined")
    etcdcluster.wait_for_voters(lab, EVERYONE)
    for name in EVERYONE:
        fine = partial(finds_nothing, lab, name)
        lab.wait(fine, PATIENCE_SECONDS, f"{name}'s status to find nothing wrong")
    report.note("`status --check` passes on every member")
    restarts(lab, report)
    etcdcluster.expect_one_cluster(lab, report, EVERYONE, "proxy")


def finds_nothing(lab: Lab, name: Name) -> bool:
    """Whether `status --check` passes."""
    argv = ["env", *VARIABLES, "keel", "mesh", "status", "--check"]
    return lab.exec(name, argv, check=False).returncode == 0


def poison(lab: Lab, report: Report, name: Name) -> None:
    """Set the proxy as an administrator would: for logins and for all services."""
    text = "".join(f"{one}\n" for one in VARIABLES)
    words = " ".join(VARIABLES)
    lab.put(name, "/etc/environment", text)
    lab.put(
        name,
        "/etc/systemd/system.conf.d/proxy.conf",
        f"[Manager]\nDefaultEnvironment={words}\nManagerEnvironment={words}\n",
    )
    lab.exec(name, ["systemctl", "daemon-reexec"])
    lab.exec(name, ["systemctl", "set-environment", *VARIABLES])
    probe = ["systemd-run", "--quiet", "--pipe", "--wait", "env"]
    seen = lab.exec(name, probe).stdout
    report.expect(all(one in seen for one in VARIABLES), f"{name}: a service gets the variables")


def restarts(lab: Lab, report: Report) -> None:
    """Restart etcd repeatedly, so that its gateway and its peers connect again."""
    script = 'eval "$(keel mesh etcd env)"\n' + STEPS.replace("@RESTARTS@", str(RESTARTS))
    lab.exec(B, ["env", *VARIABLES, "sh", "-c", script], timeout=RESTARTS_SECONDS)
    last = etcdcluster.get(lab, A, "restarted")
    report.expect(last == str(RESTARTS), f"{RESTARTS} restarts on b; writes and the gateway work")

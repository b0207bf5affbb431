"""The packaged keel serves the status page on the loopback to whoever has its URL, shows a member
that stops responding, and ends on Ctrl-C. `keel mesh status --html` writes the same page."""

from __future__ import annotations

from netns.machines.lab import Lab
from netns.network.topology import names
from netns.scenario import Report
from netns.steps import etcdcluster

NAME = "status_page"
LINK = "25ms,0ms,0%"
JOINED = True

A, B, C = EVERYONE = names(3)
UNIT = "page.service"
URL_FILE = "/root/page.url"
FETCH = "import urllib.request as web; print(web.urlopen(input()).read().decode())"
CHANGE_SECONDS = 180


def run(lab: Lab, report: Report) -> None:
    def shows(text: str) -> bool:
        url = lab.exec(A, ["cat", URL_FILE], check=False).stdout
        return text in lab.exec(A, ["python3", "-c", FETCH], input=url, check=False).stdout

    def unit_state() -> list[str]:
        argv = ["systemctl", "show", "--property=SubState,ExecMainStatus", UNIT]
        return sorted(lab.exec(A, argv).stdout.split())

    etcdcluster.wait_for_voters(lab, EVERYONE)
    start = ["systemd-run", f"--unit={UNIT}", "--remain-after-exit"]
    output = (f"--property=StandardOutput=file:{URL_FILE}", "--property=StandardError=journal")
    lab.exec(A, [*start, *output, "keel", "mesh", "page"])
    lab.wait(lambda: shows("etcd takes writes and tolerates 1"), CHANGE_SECONDS, "the page")
    report.expect(shows(" ms</text>"), "the drawing has a round trip")
    guessed = lab.exec(A, ["python3", "-c", FETCH], input="http://127.0.0.1:4781/", check=False)
    report.expect("HTTP Error 404" in guessed.stderr, "the page needs the printed URL")
    sockets = lab.exec(A, ["ss", "-Hltn", "sport = :4781"]).stdout.splitlines()
    addresses = [line.split()[3] for line in sockets]
    report.expect(addresses == ["127.0.0.1:4781"], f"keel listens only on {addresses}")
    second = lab.exec(A, ["keel", "mesh", "page"], check=False)
    report.expect("already in use" in second.stderr, "a second server is refused")

    lab.exec(A, ["keel", "mesh", "status", "--html", "/root/status.html"])
    saved = lab.exec(A, ["cat", "/root/status.html"]).stdout
    report.expect("3 of 3 members up." in saved, "--html writes the page beside a running server")

    lab.kill(C)
    lab.wait(lambda: shows("2 of 3 members up."), CHANGE_SECONDS, "the page to show the loss of c")
    lab.exec(A, ["systemctl", "kill", "--signal=INT", "--kill-whom=main", UNIT])
    lab.wait(lambda: "SubState=running" not in unit_state(), CHANGE_SECONDS, "the server to end")
    ended = unit_state()
    report.expect(ended == ["ExecMainStatus=0", "SubState=exited"], f"Ctrl-C ends keel: {ended}")

"""Controls a headless Chromium with the DevTools protocol, over a pair of pipes."""

import base64
import itertools
import json
import os
import select
import shutil
import signal
import subprocess
import tempfile
from contextlib import contextmanager

FLAGS = (
    *("--headless", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-sync"),
    *("--disable-background-networking", "--disable-component-update", "--hide-scrollbars"),
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    "--log-level=3",  # Without D-Bus, Chromium logs many harmless errors.
    "--remote-debugging-pipe",
)
WITH_PIPES = 'exec "$@" 3<&0 4>&1 </dev/null >&2'
"""Chromium reads commands from descriptor 3, and writes to descriptor 4."""
ANSWER_SECONDS = 120
DESKTOP = 1120
PHONE = 360


@contextmanager
def chromium():
    program = shutil.which("chromium")
    assert program, "chromium is not on PATH. `make page-test` installs it"
    as_root = ["--no-sandbox"] if os.geteuid() == 0 else []  # Chromium refuses to start otherwise.
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as profile:
        argv = ["sh", "-c", WITH_PIPES, "sh", program, *FLAGS, *as_root]
        with subprocess.Popen(
            [*argv, f"--user-data-dir={profile}"],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            bufsize=0,
            process_group=0,
        ) as process:
            try:
                yield Tab(process)
            finally:
                os.killpg(process.pid, signal.SIGKILL)


class Tab:
    def __init__(self, process):
        self._process = process
        self._numbers = itertools.count(1)
        self._unread = b""
        self._session = {}
        self._events = []
        target = self._call("Target.createTarget", url="about:blank")
        self._session = self._call("Target.attachToTarget", flatten=True, **target)
        for domain in ("Page", "Log", "Network"):
            self._call(f"{domain}.enable")

    def open(self, url, *, width=DESKTOP, scheme="light"):
        screen = {"width": width, "height": 600, "deviceScaleFactor": 1, "mobile": width == PHONE}
        self._call(
            "Emulation.setDeviceMetricsOverride", screenWidth=width, screenHeight=600, **screen
        )
        preference = {"name": "prefers-color-scheme", "value": scheme}
        self._call("Emulation.setEmulatedMedia", features=[preference])
        self._events.clear()
        assert "errorText" not in self._call("Page.navigate", url=url)
        self.wait_for_load()

    def wait_for_load(self):
        while not self._seen("Page.loadEventFired"):
            self._events.append(self._read())
        self._events = [one for one in self._events if one.get("method") != "Page.loadEventFired"]

    def evaluate(self, expression):
        """The page's Content-Security-Policy does not apply to the expression itself."""
        answer = self._call("Runtime.evaluate", expression=expression, returnByValue=True)
        assert "exceptionDetails" not in answer, answer
        return answer["result"].get("value")

    def each(self, selector, expression="e.textContent.replace(/\\s+/g, ' ').trim()"):
        """Evaluate the expression for each element `e` that matches. The default is its text."""
        elements = f"[...document.querySelectorAll({json.dumps(selector)})]"
        return self.evaluate(f"{elements}.map(e => {expression})")

    def complaints(self):
        """Return the browser's log for this page, which has every violation of the policy."""
        self.evaluate("0")  # The answer arrives after the pending events.
        return [event["entry"]["text"] for event in self._seen("Log.entryAdded")]

    def requests(self):
        urls = (event["request"]["url"] for event in self._seen("Network.requestWillBeSent"))
        return [url for url in urls if not url.startswith("data:")]

    def screenshot(self, height=None):
        """Return a PNG of the page, or of its top."""
        size = self._call("Page.getLayoutMetrics")["cssContentSize"]
        clip = size | {"height": height or size["height"], "scale": 1}
        answer = self._call("Page.captureScreenshot", clip=clip, captureBeyondViewport=True)
        return base64.b64decode(answer["data"])

    def _seen(self, method):
        return [event["params"] for event in self._events if event.get("method") == method]

    def _call(self, method, **params):
        number = next(self._numbers)
        request = {"id": number, "method": method, "params": params, **self._session}
        self._process.stdin.write(json.dumps(request).encode() + b"\0")
        while (message := self._read()).get("id") != number:
            self._events.append(message)
        assert "error" not in message, message
        return message["result"]

    def _read(self):
        output = self._process.stdout
        while b"\0" not in self._unread:
            assert select.select([output], [], [], ANSWER_SECONDS)[0], "Chromium does not answer"
            received = output.read(1 << 20)
            assert received, "Chromium has exited"
            self._unread += received
        message, _, self._unread = self._unread.partition(b"\0")
        return json.loads(message)

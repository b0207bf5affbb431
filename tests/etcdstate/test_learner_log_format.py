"""growth.json as release 0.1 wrote it while a learner was waiting."""

import json
from pathlib import Path

from keel.formats import codec
from keel.mesh.etcdstate.learner_log import LearnerLog


def test_the_learner_of_the_first_release_is_read_and_written_back_whole():
    learner = {
        "address": "fd00::4",
        "since": "2026-01-01T00:00:00Z",
        "heard": "2026-01-01T00:01:00Z",
        "replaces": 7,
    }
    raw = json.dumps({"open": learner, "former": []}).encode()
    log = codec.read_state(LearnerLog, Path("growth.json"), raw)
    assert str(log.open.address) == "fd00::4"
    assert json.loads(codec.dumps(log))["open"] == learner

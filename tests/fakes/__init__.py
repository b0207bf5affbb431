"""Fakes of every port, for running several simulated nodes in one process.

    net = FakeNet(tmp_path)
    a = net.node("a")
    a.handler = lambda path, source, body: (200, b"...")
    flow(a.host)

A kill test first runs a flow without a crash. Then, for each of `crash_points(clean.effects)`, it:

1. builds the same network, and sets `node.effects.crash_at = point.number`;
2. asserts `node.dies(lambda: flow(...))` and `node.effects.crashed_before == point.text`;
3. calls `node.new_life()`, runs the flow again, and checks the end state.
"""

"""Fakes of every port, and N whole nodes in one process.

    net = FakeNet(tmp_path)
    a = net.node("a")
    a.handler = lambda path, source, body: (200, b"...")
    flow(a.host)

Kill tests: run cleanly once on a fresh net, then for every `crash_points(clean.effects)` build the
same net, set `node.effects.crash_at = point.number`, demand `node.dies(lambda: flow(...))` and
`node.effects.crashed_before == point.text`, then `node.new_life()` and run again to the same end.
"""

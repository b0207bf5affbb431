"""Checks that a program which follows the previous release's manual still works: `make compare`.

__main__.py   runs the stored sequences on both releases, and lists the differences
recorder.py   runs in one release's tree, with that release's simulation
facts.py      turns the recorded output into facts that two runs can share
accepted.txt  the deliberate breaks and the accidents of timing, each with its reason
"""

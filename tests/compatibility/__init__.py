"""Compares what programs see of the previous release and of this one: `make compare`.

__main__.py   runs the stored sequences on both releases, and lists the differences
recorder.py   runs in one release's tree, with that release's simulation
facts.py      turns the recorded output into facts that two runs can share
accepted.txt  the differences that are no break, each with its reason
"""

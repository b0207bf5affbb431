"""The mesh, and the etcd cluster inside it.

pyproject.toml lists the packages in layers. A package may import only the packages below it.
"""

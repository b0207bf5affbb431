"""The adapter for `Host`: the only package that starts programs, connects, or reads the clock."""

from .adapter import System

__all__ = ["System"]

"""Helpers that test_kept_state.py shares with other tests."""

from pathlib import Path

STATE = Path(__file__).parents[2] / "state"

# `make demo` and `make check` install what they need and can be run from an empty clone as root.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

KEEL_CACHE ?= $(HOME)/.cache/keel
# One environment for each Python and each set of pins.
VENV_FACTS := python3 -VV 2>/dev/null; sed -n "/^dev = /,/^]/p" pyproject.toml
VENV := $(KEEL_CACHE)/venv-$(shell ($(VENV_FACTS)) | sha256sum | cut -c1-12)
PY := $(VENV)/bin/python
ALL := not slow and not fuzz and not long and not exhaustive
FAST := not lives and not programs and $(ALL)

# Without cached bytecode, every process of the tests and of the lab would compile its modules.
unexport PYTHONDONTWRITEBYTECODE

-include netns/lab.mk tests/etcdpki/pki.mk tests/monitoring/alerts.mk

.PHONY: help
help: ## this list
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 19

$(VENV)/done: pyproject.toml
	@command -v python3 >/dev/null
	tests/venv $(VENV)
	@touch $@

.PHONY: venv
venv: $(VENV)/done ## the pinned Python environment of developers, cached outside the checkout

.PHONY: test
test: venv ## the fast tests (a minute or two): unit, flow, lint of docs
	$(PY) -m pytest -n 2 --dist worksteal -m "$(FAST)" tests

.PHONY: lives
lives: venv ## the flows' tests in which whole nodes live for hours; make coverage has them too
	$(PY) -m pytest -n 2 --dist worksteal -m lives tests

.PHONY: slow
slow: venv ## every flow killed at a few of its effects, and a year in fast motion
	$(PY) -m pytest -n 2 --dist worksteal -m slow tests

.PHONY: coverage
coverage: venv ## the tests of test and lives, and which lines and branches of keel/mesh they run
	$(PY) -m pytest -n 2 --dist worksteal -m "$(ALL)" --cov --cov-branch --cov-config=tests/coveragerc \
		--cov-report=term-missing:skip-covered tests

.PHONY: kill
kill: venv ## every flow killed at many of its effects, in up to an hour; make slow has a few
	$(PY) -m pytest -n 2 --dist worksteal -m long tests/flow

.PHONY: kill-all
kill-all: venv ## every flow killed at every one of its effects; takes two hours and more
	$(PY) -m pytest -n 2 --dist worksteal -m exhaustive tests/flow

.PHONY: fuzz
fuzz: venv ## ten thousand generated messages to every endpoint of the channel
	$(PY) -m pytest -n 2 --dist worksteal -m fuzz tests

.PHONY: lint
lint: venv ## ruff, mypy, import contracts, spelling, and that each of them can turn red
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/ruff check .
	$(VENV)/bin/mypy
	$(VENV)/bin/lint-imports --no-cache
	$(VENV)/bin/codespell keel tests *.md $(wildcard netns docs)
	$(PY) -m pytest -m tools tests/house

.PHONY: format
format: venv ## format the code with ruff
	$(VENV)/bin/ruff format .
	$(VENV)/bin/ruff check --fix .

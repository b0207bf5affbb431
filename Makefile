# `make demo` and `make check` install what they need and can be run from an empty clone as root.
SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help

KEEL_CACHE ?= $(HOME)/.cache/keel
# Each Python version and each set of pins has its own environment. A host without Python or
# sha256sum must reach the checks of tests/venv and netns/host without other errors.
VENV_FACTS := python3 -VV 2>/dev/null || true; sed -n "/^dev = /,/^]/p" pyproject.toml
VENV := $(KEEL_CACHE)/venv-$(shell ($(VENV_FACTS)) | sha256sum 2>/dev/null | cut -c1-12)
PY := $(VENV)/bin/python
ALL := not slow and not fuzz and not long and not exhaustive

# Without cached bytecode, every process of the tests and of the lab would compile its modules.
unexport PYTHONDONTWRITEBYTECODE

-include netns/lab.mk tests/etcdpki/pki.mk tests/monitoring/alerts.mk tests/page/page.mk release/release.mk \
	release/site/site.mk

ALL_TARGETS = grep -hE '^[a-z-]+:.*\#\# ' $(MAKEFILE_LIST) | sed -E 's/:.*\#\# /\t/' | expand -t 19
describe = for target in $(1); do $(ALL_TARGETS) | sed -n "s/^$$target /  &/p"; done

.PHONY: help help-all
help: ## list the common targets
	@echo 'Without root:'
	@$(call describe,tour unit test lint format simulate)
	@printf '\nAs root on Debian 12 or 13:\n'
	@$(call describe,demo check packages)
	@printf '\nThe manual:\n'
	@$(call describe,commands docs)
	@printf '\nMore:\n'
	@$(call describe,help-all)

help-all: ## list all targets
	@$(ALL_TARGETS) | sort

$(VENV)/done: pyproject.toml
	@tests/venv $(VENV)
	@touch $@

.PHONY: venv
venv: $(VENV)/done ## create the pinned Python environment, cached outside the checkout

# The tour has a small environment of its own, because it is a newcomer's first command.
TOUR_PACKAGES := cryptography msgspec pynacl pytest ruamel.yaml urllib3
TOUR_VENV := $(KEEL_CACHE)/tour-$(shell ($(VENV_FACTS); echo $(TOUR_PACKAGES)) | sha256sum 2>/dev/null | cut -c1-12)

.PHONY: tour
tour: ## show keel's commands on simulated machines
	@tests/venv $(TOUR_VENV) dev $(TOUR_PACKAGES)
	@$(TOUR_VENV)/bin/python -m tests.tour

# These tests run whole nodes, read all sources, wait for real timeouts, or try thousands of inputs.
NOT_UNIT := flow conventions entrypoints system lab page channel etcdclient database/search \
	cli/test_odd_input.py cli/test_passphrase.py cli/test_said_commands.py spec/test_spellings.py

.PHONY: unit
unit: venv ## run the fastest tests (about half a minute)
	$(PY) -m pytest -n 2 --dist worksteal $(NOT_UNIT:%=--ignore=tests/%) tests

.PHONY: test
test: venv ## run the quick unit, flow and documentation tests (about five minutes)
	$(PY) -m pytest -n 2 --dist worksteal $(THIRD:%=--third=%) tests

.PHONY: test-hours
test-hours: venv ## run the flow tests that simulate hours of operation
	$(PY) -m pytest -n 2 --dist worksteal -m simulated_hours tests

.PHONY: slow
slow: venv ## kill every flow at a few of its effects, and simulate a year of operation
	$(PY) -m pytest -n 2 --dist worksteal -m slow tests

.PHONY: coverage
coverage: venv ## run `test` and `test-hours`, and report line and branch coverage
	$(PY) -m pytest -n 2 --dist worksteal -m "$(ALL)" --cov --cov-branch --cov-config=tests/coveragerc \
		--cov-report=term-missing:skip-covered tests

.PHONY: kill
kill: venv ## kill every flow at many of its effects (up to an hour)
	$(PY) -m pytest -n 2 --dist worksteal -m long tests/flow

.PHONY: kill-all
kill-all: venv ## kill every flow at each of its effects (two hours or more)
	$(PY) -m pytest -n 2 --dist worksteal -m exhaustive tests/flow

.PHONY: search
search: venv ## search the states of etcd's fence, and of the database's promotion rule
	$(PY) -m pytest -sv -m exhaustive tests/etcd/local/test_fence_search.py tests/database/search

SEEDS ?= 1-300

.PHONY: simulate
simulate: venv ## run random sequences of commands and faults (select with SEEDS="7 20-30")
	$(PY) -m tests.simulation $(SEEDS)

.PHONY: sequences
sequences: venv ## run the sequences that have failed before, and a few seeds
	$(PY) -m tests.simulation --no-shorten tests/simulation/sequences/*.txt 1-10

.PHONY: compare
compare: venv ## list what the previous release's manual shows, and has changed
	$(PY) -m tests.compatibility

.PHONY: fuzz
fuzz: venv ## send ten thousand generated messages to every endpoint of the channel
	$(PY) -m pytest -n 2 --dist worksteal -m fuzz tests

# Ansible is not in the environment, and the directory `ansible` must not be taken for it.
PLUGIN_TYPES := --no-namespace-packages --ignore-missing-imports --allow-subclassing-any --cache-dir=/dev/null

.PHONY: lint
lint: venv ## check style, types, imports and spelling
	$(VENV)/bin/ruff format --check .
	$(VENV)/bin/ruff check .
	$(VENV)/bin/mypy
	$(VENV)/bin/mypy $(PLUGIN_TYPES) ansible/plugins/action ansible/plugins/filter ansible/plugins/lookup
	$(VENV)/bin/mypy --scripts-are-modules ansible/plugins/modules
	$(VENV)/bin/mypy --ignore-missing-imports release/site/hooks.py
	$(VENV)/bin/lint-imports --no-cache
	$(VENV)/bin/codespell keel tests *.md $(wildcard netns docs ansible release/site)
	$(PY) -m pytest -m tools tests/conventions

.PHONY: commands
commands: venv ## generate docs/commands.md from the code
	$(PY) -m keel.cli.command_reference docs/commands.md

.PHONY: format
format: venv ## format the code with ruff
	$(VENV)/bin/ruff format .
	$(VENV)/bin/ruff check --fix .

# Start with `make demo` and `make test`. They need only Python 3.15+ and make.

PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
READY  := $(VENV)/.ready
RUNTIME := $(VENV)/.runtime
WORKERS ?= 2
# Not `?=`: an unrelated environment variable must not narrow the tests.
PACKAGES :=
BUGS :=
BASE :=
TEST_LIMIT_S ?= $(if $(filter full,$(TEST_SIZE)),3600,300)
SOAK_S ?= 600
MINUTES ?= 30
FAILED_LOGS := runs/failed
REPORTS ?= runs/verify

# Always cache bytecode: these targets start many processes, and each would otherwise recompile every source.
export PYTHONDONTWRITEBYTECODE :=
export PYTHONPYCACHEPREFIX := $(CURDIR)/$(VENV)/compiled

.DEFAULT_GOAL := help
.PHONY: help setup demo simulate soak verify nightly mutation track-record generate check style types clean
.PHONY: test test-changed test-long test-external

LOGGED := test test-% check style types verify nightly mutation track-record simulate soak generate
LOG :=

# If a goal is in LOGGED, make calls itself for each goal with LOG set, and copies the output to that file. Only success
# removes the file, so it also survives Ctrl-C and a kill. A pipeline has the status of its last command, hence the marker.
ifneq ($(if $(LOG),,$(filter $(LOGGED),$(MAKECMDGOALS))),)
.NOTPARALLEL:
.PHONY: $(MAKECMDGOALS)
$(MAKECMDGOALS):
	@mkdir -p $(FAILED_LOGS) || exit; \
	log=$(FAILED_LOGS)/$(@F)-$$(date +%Y%m%d-%H%M%S)-$$$$.log; \
	trap : INT; \
	{ $(MAKE) --no-print-directory $@ LOG=$$log && touch $$log.passed; } 2>&1 | tee -i $$log; \
	test -e $$log.passed || { echo "FAILED: make $@; its output is kept in $$log"; exit 1; }; \
	rm -f $$log $$log.passed
else

help:
	@echo "make demo           30 s of chat on three real nodes under random faults, then the verdict"
	@echo "make test           linters, types, import rules and the quick tests (WORKERS=1: on one core)"
	@echo "make test-changed   the quick and long tests that your changes can reach (BASE=main: since that revision)"
	@echo "make test-long      the tests that need real processes or a second of CPU time"
	@echo "make test-external  the tests that need Chromium, other servers or root"
	@echo "make verify         check that the code conforms to the specification; reports go to $(REPORTS)"
	@echo "make nightly        tests at full size, fresh seeds, large models and mutation testing (MINUTES=30)"
	@echo "make check          linters, types and import rules only"
	@echo "make generate       update docs/reference and the records of commands, formats and responses"
	@echo "PACKAGES=PATH limits a tier to some folders or files, and TEST_SIZE=full gives it all seeds and cases."
	@echo "docs/internals/ci.md also describes setup, clean, simulate, soak, mutation and track-record."

INSTALL_LOG := $(VENV)/install.log
PIP_INSTALL := $(BIN)/python -m pip install --disable-pip-version-check --constraint constraints.txt
# Reduces pip's output to a dot for each package.
PIP_PROGRESS := { printf '  fetching '; while read -r line; do case "$$line" in \
	Collecting*) printf .;; "Installing collected"*) printf '\n  unpacking ...';; esac; done; }

# RUNTIME marks an environment with the runtime dependencies, READY one with the development tools too.
$(READY): EXTRAS := [dev]
$(RUNTIME) $(READY): pyproject.toml constraints.txt
	@$(PYTHON) -c 'import sys; sys.exit(0 if sys.version_info >= (3, 15) else "Telegraft needs Python 3.15 or newer; " + sys.executable + " is " + sys.version.split()[0] + ". Choose another with: make PYTHON=python3.15 ...")'
	@$(PYTHON) -c 'import ensurepip, venv' 2> /dev/null || \
		{ echo "FAILED: $(PYTHON) cannot create a virtual environment. On Debian or Ubuntu: apt install python3.15-venv"; exit 1; }
	@test -d src/telegraft/impl || \
		{ echo "FAILED: src/ lacks its symbolic links. Use a git clone, made with -c core.symlinks=true"; exit 1; }
	@echo "Installing Telegraft into $(VENV); this may take a few minutes"
	@mkdir -p $(VENV) && rm -f $@
	@{ $(PYTHON) -m venv $(VENV) && \
		$(PIP_INSTALL) --no-compile --editable '.$(EXTRAS)' && \
		touch $(RUNTIME) $@; } 2>&1 | tee $(INSTALL_LOG) | $(PIP_PROGRESS)
	@test -e $@ || { echo; cat $(INSTALL_LOG); echo "FAILED: Telegraft could not be installed; see $(INSTALL_LOG)"; exit 1; }
	@echo " done"

setup: $(READY)

demo: $(RUNTIME)
	@$(BIN)/telegraft demo

simulate: $(RUNTIME)
	$(BIN)/telegraft harness simulate

soak: $(READY)
	$(BIN)/telegraft harness run --name soak --secured --duration $(SOAK_S)

verify: $(READY)
	$(BIN)/telegraft verify --junit $(REPORTS)/junit.xml --markdown $(REPORTS)/summary.md

nightly: $(READY)
	$(BIN)/python -m telegraft.dev.nightly --minutes $(MINUTES) $(if $(value SEED),--seed "$$SEED")

# The first two refuse to change anything that is released.
generate: $(READY)
	$(BIN)/python -m telegraft.dev.compatibility.released_commands
	$(BIN)/python -m telegraft.dev.compatibility.stored_formats
	$(BIN)/python -m telegraft.dev.reference.generate
	$(BIN)/python -m telegraft.impl.api.tests.test_recorded_responses

check: style types

style: $(READY)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports

types: $(READY)
	$(BIN)/mypy

PYTEST_OPTIONS = --continue-on-collection-errors -o faulthandler_timeout=$(TEST_LIMIT_S)

# mypy uses one core, so the checks run in parallel with the tests. Their output is printed only if they fail.
test: $(READY)
	@verdict=PASSED; tests=passed; checks=passed; \
	output=$$(mktemp) || exit; \
	trap 'rm -f "$$output"' EXIT; \
	$(MAKE) --keep-going check > "$$output" 2>&1 & checks_pid=$$!; \
	$(BIN)/python -m pytest -n $(WORKERS) --dist loadfile --no-loadscope-reorder $(PYTEST_OPTIONS) $(PACKAGES) || \
		{ verdict=FAILED; tests=failed; }; \
	wait $$checks_pid || { verdict=FAILED; checks=failed; cat "$$output"; }; \
	echo "$$verdict: the tests $$tests, and the checks of style, types and imports $$checks."; \
	test $$verdict = PASSED

# Three processes per two cores, because tests with real nodes often wait.
test-long: $(READY)
	$(BIN)/python -m pytest -m "(long and not external) or external(in_gate=True)" -n $$((3 * $(WORKERS) / 2)) \
		--dist worksteal $(PYTEST_OPTIONS) $(PACKAGES)

test-changed: $(READY)
	@$(BIN)/python -m telegraft.dev.changed_tests --base='$(BASE)' -- -m "not external" -n $(WORKERS) \
		--dist worksteal $(PYTEST_OPTIONS)

# One test also builds the container image and its base.
test-external: TEST_LIMIT_S = 3600
test-external: $(READY)
	$(PIP_INSTALL) --quiet --editable '.[browser,deploy,systems]'
	$(BIN)/python -m pytest -m external $(PYTEST_OPTIONS) $(PACKAGES)

mutation: $(READY)
	$(BIN)/python -m telegraft.dev.mutation

track-record: $(RUNTIME)
	$(BIN)/python -m pip install --disable-pip-version-check --quiet --constraint constraints.txt --editable '.[systems]'
	PATH="$(abspath $(BIN)):$$PATH" \
		$(BIN)/python -m telegraft.harness.systems.expected_verdicts --bugs docs/examples/published_bugs.toml --install $(BUGS)

clean:
	rm -rf $(VENV)

endif

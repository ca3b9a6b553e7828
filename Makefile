# Start with `make demo` and `make test`. They need only Python 3.15+ and make.

PYTHON ?= python3
VENV   := .venv
BIN    := $(VENV)/bin
READY  := $(VENV)/.ready
RUNTIME := $(VENV)/.runtime
SHARE  ?= 1/1
WORKERS ?= 2
# Not `?=`: an unrelated environment variable must not narrow the default tier.
PACKAGES :=
BUGS :=
BASE :=
TEST_LIMIT_S ?= 300
SOAK_S ?= 600
MINUTES ?= 30
SEEDS ?= 1..5
FAILED_LOGS := runs/failed
REPORTS ?= runs/verify

# Always cache bytecode: these targets start many processes, and each would otherwise recompile every source.
export PYTHONDONTWRITEBYTECODE :=
export PYTHONPYCACHEPREFIX := $(CURDIR)/$(VENV)/compiled

.DEFAULT_GOAL := help
.PHONY: help setup demo simulate soak verify nightly mutation track-record generate lint check style types clean
.PHONY: test test-changed test-default test-long test-smoke test-nightly test-slow test-browser test-deploy

LOGGED := test test-% check lint style types verify nightly mutation track-record simulate soak generate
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
	@echo "make demo          30 s of chat on three real nodes under random faults, then the verdict"
	@echo "make simulate      whole simulated clusters under faults, in virtual time; a verdict in about a minute"
	@echo "make soak          ten minutes with TLS, logins, subscribers and all faults (SOAK_S=60: one minute)"
	@echo "make verify        check that the code conforms to the specification; reports go to $(REPORTS)"
	@echo "make test          linters, types, import rules and the default test tier (WORKERS=1: on one core)"
	@echo "make test-changed  the default and long tests that your changes can reach (BASE=main: since that revision)"
	@echo "make test-long     tests that take seconds each: real nodes, whole campaigns, smoke tests"
	@echo "make test-smoke    one short run of every command"
	@echo "make test-nightly  the tests that the gate leaves to every nightly run"
	@echo "make nightly       the nightly tier, then fresh seeds, slow tests, mutation testing and large models (MINUTES=30, SEED=random)"
	@echo "make test-slow     the slow tier, an hour or more (SHARE=2/3: its second third)"
	@echo "make test-browser  the web UI in Chromium while a node is killed (SEEDS=1..50); see docs/internals/browser_test.md"
	@echo "make test-deploy   the files in deploy/, with buildah, nginx, Prometheus and validators; see docs/operations/deployment.md"
	@echo "make mutation      mutation testing, up to half an hour; see docs/internals/mutation.md"
	@echo "make track-record  search other systems and example applications for known bugs, about five hours; see docs/faults/track_record.md"
	@echo "make generate      update docs/reference and the records of commands, formats, public names and responses"
	@echo "make check         linters, types and import rules only"
	@echo "make setup         create the virtual environment in $(VENV), with the development tools"
	@echo "make clean         remove $(VENV) (recorded runs in runs/ are kept)"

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

lint: check

style: $(READY)
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/lint-imports

types: $(READY)
	$(BIN)/mypy

# mypy uses one core, so the checks run in parallel with the tests. Their output is printed only if they fail.
test: $(READY)
	@verdict=PASSED; tests=passed; checks=passed; \
	output=$$(mktemp) || exit; \
	trap 'rm -f "$$output"' EXIT; \
	$(MAKE) --keep-going check > "$$output" 2>&1 & checks_pid=$$!; \
	$(MAKE) --silent test-default || { verdict=FAILED; tests=failed; }; \
	wait $$checks_pid || { verdict=FAILED; checks=failed; cat "$$output"; }; \
	echo "$$verdict: the tests $$tests, and the checks of style, types and imports $$checks."; \
	test $$verdict = PASSED

test-default: $(READY)
	$(BIN)/python -m pytest -n $(WORKERS) --dist loadfile --no-loadscope-reorder --continue-on-collection-errors \
		-o faulthandler_timeout=$(TEST_LIMIT_S) $(PACKAGES)

# Three processes per two cores, because tests with real nodes often wait.
test-long: $(READY)
	$(BIN)/python -m pytest -m "(long or smoke) and not nightly and not slow" -n $$((3 * $(WORKERS) / 2)) --dist worksteal \
		-o faulthandler_timeout=$(TEST_LIMIT_S)

test-changed: $(READY)
	@$(BIN)/python -m telegraft.dev.changed_tests --base='$(BASE)' -- -m "not nightly and not slow and not deploy" \
		-n $(WORKERS) --dist worksteal --continue-on-collection-errors -o faulthandler_timeout=$(TEST_LIMIT_S)

test-nightly: $(READY)
	$(BIN)/python -m pytest -m "nightly and not slow" -n $(WORKERS) --dist worksteal

test-smoke: $(READY)
	$(BIN)/python -m pytest -m smoke -n $(WORKERS) --dist worksteal -o faulthandler_timeout=$(TEST_LIMIT_S) \
		harness/tests/commands/test_smoke.py

test-slow: $(READY)
	$(BIN)/python -m pytest -m slow --share $(SHARE) -n $(WORKERS) --dist worksteal

test-browser: $(READY)
	@command -v chromium > /dev/null || { echo "This needs Chromium. On Debian: apt install chromium"; exit 1; }
	@$(BIN)/python -c "import playwright" 2> /dev/null || $(BIN)/python -m pip install --disable-pip-version-check \
		--quiet --constraint constraints.txt --editable '.[browser]'
	$(BIN)/python -m telegraft.dev.browser.check
	$(BIN)/python -m telegraft.dev.browser.check --files
	$(BIN)/python -m telegraft.dev.browser.check --seeds $(SEEDS)

# One test also builds the container image and its base.
test-deploy: TEST_LIMIT_S = 1200
test-deploy: $(READY)
	$(BIN)/python -m pip install --disable-pip-version-check --quiet --constraint constraints.txt \
		--editable '.[browser,deploy,systems]'
	$(BIN)/python -m pytest -m deploy -rs -o faulthandler_timeout=$(TEST_LIMIT_S)

mutation: $(READY)
	$(BIN)/python -m telegraft.dev.mutation

track-record: $(RUNTIME)
	$(BIN)/python -m pip install --disable-pip-version-check --quiet --constraint constraints.txt --editable '.[systems]'
	PATH="$(abspath $(BIN)):$$PATH" \
		$(BIN)/python -m telegraft.harness.systems.expected_verdicts --bugs docs/examples/published_bugs.toml --install $(BUGS)

clean:
	rm -rf $(VENV)

endif

# Needs only Python 3.11 or newer. Start with `make demo` or `make test`; CONTRIBUTING.md describes the other targets.
SHELL := /bin/bash
PYTHON ?= python3
NEWEST := python3.14
VENV := .venv
BIN := $(VENV)/bin
PIP := $(BIN)/python -m pip --disable-pip-version-check --quiet --timeout 15 --retries 1
TESTS ?= tests
PYTEST := $(BIN)/python -m pytest
# pytest exits with status 5 if TESTS contains no test of the selected kind.
NONE_IS_FINE = || test $$? = 5
NO_NETWORK := { echo "Packages could not be installed: check the network or the package index settings, then run make again."; exit 1; }

OLD_CELERY := build/celery-oldest
CELERY_TESTS := tests/integration/celery_apps

SEEDS ?= 100
WORLD ?= simulation
JOBS ?= $(shell nproc)
MINUTES ?= 2
# The integration tests that run side by side: files that need a core each, and files that mostly wait.
CONCURRENT_FILES ?= 2
WAITING_FILES ?= 1
# SLOW=1 adds the tests marked `slow`, and COSTS=1 updates tests/costs.json.
UNLESS_SLOW = $(if $(SLOW),, and not slow)
REPORT_COSTS = --durations=30 $(if $(COSTS),--record-costs)

# With this variable set, every process that the tests start would recompile all of its modules.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: docs reference manifest pictures proto coverage simulate chaos matrix contract java demo test prepare test-long check lint unit simulations background-simulations integration explore venv venv-newest unit-newest celery-oldest format bench lock clean

# Installs the locked packages that the command $(1) prints, and Quorate. Python compiles only the modules that get used.
define install
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 11))' || { echo "Python 3.11 or newer is needed: set PYTHON="; exit 1; }
	@echo "== installing packages into $(VENV)"
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV)
	@$(1) >$(VENV)/requirements.txt
	@$(PIP) install --no-compile --no-deps --require-hashes -r $(VENV)/requirements.txt || $(NO_NETWORK)
	@$(PIP) install --no-deps --no-build-isolation -e . || $(NO_NETWORK)
	@touch $(VENV)/.installed-for-demo $@
endef

$(VENV)/.installed: requirements.lock pyproject.toml
	$(call install,cat requirements.lock)

$(VENV)/.installed-for-demo: requirements.lock pyproject.toml
	$(call install,$(BIN)/python .ci/demo_requirements.py)

venv: $(VENV)/.installed

venv-newest:
	@$(MAKE) --no-print-directory venv PYTHON=$(NEWEST) VENV=build/$(NEWEST)

demo: $(VENV)/.installed-for-demo
	@$(BIN)/quorate demo

# The simulations run in the CPU time that the integration tests leave idle, so they do not delay real nodes.
test: $(VENV)/.installed
	@$(MAKE) --no-print-directory -j 3 prepare lint docs
	@$(MAKE) --no-print-directory unit
	@$(MAKE) --no-print-directory -j 2 background-simulations integration

background-simulations:
	@output=$$($(MAKE) --no-print-directory simulations BACKGROUND=--background 2>&1); status=$$?; echo "$$output"; exit $$status

prepare: $(VENV)/.installed
	@$(BIN)/python -m tests.prepare $(if $(SLOW),--slow)

test-long:
	@$(MAKE) --no-print-directory test SLOW=1

check: lint unit

lint: $(VENV)/.installed
	@echo "== format, lint, types"
	@$(BIN)/ruff format --check .
	@$(BIN)/ruff check .
	@DENO_NO_UPDATE_CHECK=1 $(BIN)/deno lint --quiet cluster/web/page/*.js cluster/web/page/pages
	@$(BIN)/python -m docs.tooling.code_blocks build/manual
	@$(BIN)/mypy -p quorate -p docs -p build.manual -p examples.documents -p examples.jobs \
		-m examples.kafka_bridge -m examples.deploy.generate -m tests.declared_types

unit: $(VENV)/.installed
	@echo "== unit and property tests"
	@PYTHONHASHSEED=0 $(PYTEST) -n 3 --dist worksteal --kind unit --kind property --durations=10 $(TESTS) $(NONE_IS_FINE)

# Simulations only compute, so there is one process per core, and the tests are handed out one by one.
simulations: $(VENV)/.installed
	@echo "== simulations"
	@PYTHONHASHSEED=0 $(PYTEST) -n $(JOBS) --dist load --maxschedchunk 1 $(BACKGROUND) \
		--kind simulation -m "simulation$(UNLESS_SLOW)" $(REPORT_COSTS) $(TESTS) $(NONE_IS_FINE)

integration: $(VENV)/.installed
	@echo "== integration and chaos tests"
	@$(PYTEST) -n $$(($(CONCURRENT_FILES) + $(WAITING_FILES))) --busy-workers $(CONCURRENT_FILES) --dist loadfile --no-loadscope-reorder \
		--kind integration -m "not alone$(UNLESS_SLOW)" $(REPORT_COSTS) $(TESTS) $(NONE_IS_FINE)
	@$(PYTEST) --kind integration -m "alone$(UNLESS_SLOW)" $(REPORT_COSTS) $(TESTS) $(NONE_IS_FINE)

# Try new seeds of the simulations and new examples of the properties for MINUTES. ARGS='--only journal' selects by name.
explore: $(VENV)/.installed
	@$(BIN)/python -m tests.explore --minutes $(MINUTES) --jobs $(JOBS) $(ARGS)

# Run the unit tests, without the property tests, on the newest supported Python, in an environment of its own.
unit-newest:
	@HYPOTHESIS_PROFILE=dev $(MAKE) --no-print-directory unit PYTHON=$(NEWEST) VENV=build/$(NEWEST) TESTS='$(if $(filter tests,$(TESTS)),tests/unit,$(TESTS))'

$(OLD_CELERY)/.installed: .ci/celery-oldest.lock $(VENV)/.installed
	@rm -rf $(OLD_CELERY)
	@$(PIP) install --no-deps --require-hashes --target $(OLD_CELERY) -r $< || $(NO_NETWORK)
	@touch $@

# Run the tests of the real Celery with the oldest version that pyproject.toml allows. It hides the one in $(VENV).
celery-oldest: export PYTHONPATH := $(CURDIR)/$(OLD_CELERY)
celery-oldest: $(OLD_CELERY)/.installed
	@$(BIN)/python -c 'import celery; print("== Celery", celery.__version__); assert celery.VERSION[:2] == (5, 4)'
	@$(PYTEST) -n 3 --dist loadfile -m "not slow" $(if $(filter tests,$(TESTS)),$(CELERY_TESTS),$(TESTS))

# Report the branches that no unit test covers. I/O code is covered by the integration tests instead.
coverage: $(VENV)/.installed
	@$(BIN)/python -m pytest -n 2 --kind unit --kind property --cov --cov-report=term:skip-covered $(TESTS)

# Simulate consensus under faults. SEEDS=2000 runs more seeds; SEED=7 ARGS=--trace replays one; ARGS=--shrink minimizes its faults.
# WORLD=lanes simulates the executor's scheduler, and WORLD=dispatch whole nodes.
simulate: $(VENV)/.installed
	@$(BIN)/python -m tests.$(WORLD) $(if $(SEED),--seed $(SEED),--seeds $(SEEDS) --jobs $(JOBS)) $(ARGS)

# Run `quorate chaos` with new seeds until an invariant fails or MINUTES have passed. Pass options as ARGS='--nodes 5'.
chaos: $(VENV)/.installed
	@end=$$((SECONDS + 60 * $(MINUTES))); while ((SECONDS < end)); do $(BIN)/quorate chaos $(ARGS) || exit; done

# Inject a failure at every step of a task's lifecycle and update docs/develop/failure-matrix.md.
# ARGS='--only "begun /"' runs a subset.
matrix: $(VENV)/.installed
	@$(BIN)/python -m tests.matrix $(ARGS)

# Run the contract tests on every kind of runner and update the table in tests/contracts/runners/README.md.
contract: $(VENV)/.installed
	@$(BIN)/python -m tests.contracts.runners $(ARGS)

# Regenerate the pages in docs/reference from the source. A unit test checks that they are current.
reference: $(VENV)/.installed
	@$(BIN)/python -m docs.tooling.reference

# Regenerate the plain Kubernetes manifest, and the chart's copies of the alerts and topic settings. Needs `helm`.
manifest: $(VENV)/.installed
	@$(BIN)/python -m examples.deploy.generate

# Build the manual as a searchable site. A broken link or anchor, or a page that docs/conf.py does not list, fails the build.
# It starts from scratch, because an incremental build does not check the links of unchanged pages.
docs: $(VENV)/.installed
	@echo "== manual: build/docs/index.html"
	@rm -rf build/docs build/doctrees
	@$(BIN)/python -m sphinx --quiet --fail-on-warning --conf-dir docs --doctree-dir build/doctrees . build/docs

# Regenerate the gRPC code. The sed commands move its imports under `quorate` and remove protoc's version checks, because the code
# works with every version that pyproject.toml allows (tests/integration/local_tools/test_installed.py).
proto: $(VENV)/.installed
	@rm -rf build/proto && mkdir -p build/proto
	@$(BIN)/python -m grpc_tools.protoc -I. --python_out=build/proto --pyi_out=build/proto --grpc_python_out=build/proto \
		cluster/rpc/quorate.proto executor/rpc/workers.proto
	@sed -i -E "s/^from (cluster|executor)\.rpc import/from quorate.\1.rpc import/; s/, '(cluster|executor)\.rpc\./, 'quorate.\1.rpc./" build/proto/*/rpc/*.py
	@sed -i '/ as _runtime_version$$/d; /^_runtime_version\./,/^)$$/d' build/proto/*/rpc/*_pb2.py
	@sed -i '/^import warnings$$/d; /^GRPC_GENERATED_VERSION/,/^    )$$/d' build/proto/*/rpc/*_pb2_grpc.py
	@cp build/proto/cluster/rpc/* cluster/rpc/ && cp build/proto/executor/rpc/* executor/rpc/

# Take the screenshot of the web UI in headless Chromium. Takes about five minutes.
pictures: $(VENV)/.installed
	@$(BIN)/python -m tests.integration.web.page_pictures docs/operate/pictures

# Build the jar of the Java API that ships with the executor. A test checks that it matches its source.
java:
	@cd java && mvn --quiet --batch-mode clean package
	@cp java/target/quorate.jar executor/running/languages/quorate.jar

# Run the benchmarks, in about half an hour on a quiet machine. ARGS=--full takes hours; ARGS='--only submit latency' runs a subset.
bench: $(VENV)/.installed
	@$(BIN)/python -c 'import matplotlib' 2>/dev/null || $(PIP) install -e '.[bench]' --no-build-isolation || $(NO_NETWORK)
	@$(BIN)/python -m bench $(ARGS)

format: $(VENV)/.installed
	@$(BIN)/ruff format .
	@$(BIN)/ruff check --fix .

lock: $(VENV)/.installed
	@$(PIP) install uv || $(NO_NETWORK)
	@$(BIN)/uv pip compile -q --universal --no-strip-extras --generate-hashes --no-header --extra broker --extra dev --extra docs --python-version 3.11 pyproject.toml -o requirements.lock
	@printf '%s\n' celery==5.4.0 kombu==5.4.2 billiard==4.2.1 | $(BIN)/uv pip compile -q --no-deps --generate-hashes --no-header --no-annotate - -o .ci/celery-oldest.lock

clean:
	@rm -rf $(VENV) .mypy_cache .ruff_cache .pytest_cache .hypothesis .coverage build dist

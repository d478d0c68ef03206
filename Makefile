# One command each. `make` alone lists them. Only Python >= 3.14 with venv, make and git are needed for install, test and demo.
SHELL := /bin/bash
.DELETE_ON_ERROR:
.DEFAULT_GOAL := help

# .python-version stays at 3.14 until lz4 and rocksdict, which the second tier needs, have wheels for 3.15.
PYTHON ?= $(shell for p in python$(shell cat .python-version) python3 python3.15 python; do \
	$$p -c 'import sys, venv; sys.exit(sys.version_info < (3, 14))' 2>/dev/null && { echo $$p; break; }; done)
VENV := .venv
BIN := $(VENV)/bin
PY := $(BIN)/python
# DURATIONS=10 prints the ten slowest tests, and the seconds of each folder.
PYTEST = $(PY) -m pytest -n 4 --dist worksteal -ra $(addprefix --durations=,$(DURATIONS))
# `make install CONSTRAINTS=` gives a new .venv the newest versions.
CONSTRAINTS ?= constraints.txt
TESTS ?= tests
SEED ?= 0
SEEDS ?= 10000
FRAMES ?= 1000000
MINUTES ?= 10
HOSTS ?= 0
VOTERS ?= 0
KILLS ?= 500
# The benchmarks of the limits in tests/acceptance.md.
LIMITS ?= bench.limits bench.large_requests bench.large_work bench.neighbours bench.validation bench.registry bench.jobs \
	bench.queues bench.streams bench.export bench.console bench.many_replicas bench.saturated bench.overload \
	bench.old_logs bench.group_memory bench.idle_groups bench.queue_memory bench.micro.groups bench.micro.plugin \
	bench.node_kills bench.planned_moves bench.idle_group_tools
MARKS ?= not release
# The tests of compiled modules, and those whose nodes meet foreign clients and faults.
COMPILED_TESTS := $(addprefix tests/,access actors authentication cluster interop log steering testing wire)
UPGRADE_TESTS := tests/soak/test_upgrade.py tests/soak/test_member_deploy.py
ifdef GATEWAYS
export LOGEION_NODE__GATEWAYS := $(GATEWAYS)
endif

# .venv grows in three steps, and each has a stamp: what a node needs, what `make test` needs, and everything.
# A stamp is newer than what names the dependencies, so a second run does nothing.
# A tree without symbolic links gets them back, because the compiler and the checks follow them.
# The arguments: what to say, the extra, the stamps that then hold, and options of pip.
define install
@test -n "$(PYTHON)" || { echo "no Python >= 3.14 with venv found; try: make PYTHON=/path/to/python3.14" >&2; exit 1; }
@echo "installing $(1) into $(VENV)"
@for name in actors client; do test -d logeion/$$name || ln -sf ../$$name logeion/$$name; done
@test -x $(BIN)/pip || $(PYTHON) -m venv $(VENV)
@bash .ci/install $(PY) '$(CONSTRAINTS)' --editable '.$(2)' $(4)
@cd $(VENV) && rm -f $(3) && touch $(3)
endef

$(VENV)/.for-nodes: setup.cfg pyproject.toml $(CONSTRAINTS)
	$(call install,Logeion and its dependencies,,.for-nodes)

$(VENV)/.for-tests: setup.cfg pyproject.toml $(CONSTRAINTS)
	$(call install,Logeion and the libraries of the first tier of tests,[test],.for-nodes .for-tests,--no-compile)

$(VENV)/.installed: setup.cfg pyproject.toml $(CONSTRAINTS)
	$(call install,Logeion and all libraries for development,[dev],.for-nodes .for-tests .installed)

##@ Every day

.PHONY: demo
demo: $(VENV)/.for-nodes ## three nodes: publish the standard library's source, kill a leader half way, lose nothing
	$(BIN)/logeion demo
	@$(PY) -c 'from logeion.builds import describe_build, support; raise SystemExit(bool(support.format_compile_advice(describe_build())))' \
		|| echo 'The nodes ran as plain Python. After `make compile` they need less CPU.'

.PHONY: test
test: $(VENV)/.for-tests ## the first tier of tests: every part, without root or further tools (TESTS=tests/wire for one part)
	$(PYTEST) -m 'not second_tier and not release' $(TESTS)

.PHONY: check
check: install ## lint, format, types, layers, house rules, links, documents, wheel
	$(BIN)/ruff check .
	$(BIN)/ruff format --check --output-format concise .
	$(BIN)/mypy -p logeion
	$(BIN)/lint-imports --no-logo
	$(PY) .ci/check_tree.py
	$(PY) -m docs.tools.reference --check
	$(PY) -m pytest -q tests/test_tidy.py

.tools/eslint/.installed: $(wildcard .ci/eslint/*.*)
	mkdir -p $(@D) && cp $^ $(@D)
	cd $(@D) && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error
	@touch $@

.PHONY: lint-js
lint-js: .tools/eslint/.installed ## lint the console's JavaScript (needs npm)
	.tools/eslint/node_modules/.bin/eslint --config .tools/eslint/config.mjs --max-warnings 0 logeion/console/static

.PHONY: format
format: install ## write what `make check` asks of the layout
	$(BIN)/ruff check --fix-only --quiet .
	$(BIN)/ruff format .

.PHONY: install
install: $(VENV)/.installed ## make .venv with everything in it (does nothing when up to date)

.PHONY: compile
compile: install ## compile the hot path, if a C compiler is there (does nothing when up to date)
	$(PY) -m logeion.builds

.PHONY: clean
clean: ## remove what was built (not .venv, not .tools)
	rm -rf build logeion/_compiled dist *.egg-info .pytest_cache .mypy_cache .ruff_cache .import_linter_cache .hypothesis .benchmarks .coverage*

.PHONY: help
help: ## list the commands
	@awk -F ':.*## ' '/^##@ / { print gap substr($$0, 5); gap = "\n" } /^[a-z-]+:.*## / { printf "  %-19s%s\n", $$1, $$2 }' $(MAKEFILE_LIST)

##@ Documents and generated code

.tools/docs/.installed: docs/tools/requirements.txt
	test -x .tools/docs/bin/pip || $(PYTHON) -m venv .tools/docs
	.tools/docs/bin/pip install -qq --disable-pip-version-check --requirement $<
	@touch $@

.PHONY: docs
docs: .tools/docs/.installed ## build the manual as a searchable site, in build/site
	NO_MKDOCS_2_WARNING=1 .tools/docs/bin/mkdocs build
	@echo "to read it: $(PYTHON) -m http.server --bind 127.0.0.1 --directory build/site"

.PHONY: reference
reference: install ## write docs/reference again, from the code
	$(PY) -m docs.tools.reference

.PHONY: figures
figures: install ## write the tables and the plot of the documents from bench/results
	$(PY) -m bench.figures

.PHONY: blocking-admin
blocking-admin: install ## generate the operations of the blocking Admin from those of the asyncio Admin
	$(PY) -m tests.client.blocking_admin

##@ More tests

.PHONY: test-all
test-all: tools docs compile ## what CI tests: adds foreign clients and slower tests (needs root, and the tools of .ci/run)
	$(PYTEST) -m 'not release' $(TESTS)

.PHONY: second-tier
second-tier: DURATIONS = 25
second-tier: tools docs compile ## only what `make test-all` adds to `make test`
	$(PYTEST) -m 'second_tier and not release' $(TESTS)

.PHONY: test-compiled
test-compiled: export LOGEION_BUILD = compiled
test-compiled: TESTS = $(COMPILED_TESTS)
test-compiled: compile ## unit tests, clusters, foreign clients and faults, with pytest's own process compiled too
	$(PYTEST) -p tests.compiled -m '$(MARKS)' $(TESTS)

.PHONY: test-processes
test-processes: install ## forks, exits, pools and signals on the other supported Python (needs micromamba)
	$(PY) -m tests.matrix.processes

.PHONY: ci-seconds
ci-seconds: $(VENV)/.for-tests ## run .ci/run, and keep the seconds of its steps and folders in bench/results (needs root)
	$(PY) -m tests.ci_seconds

.PHONY: long-tests
long-tests: tools compile ## the tests that CI leaves out: long runs and whole matrices
	$(PY) -m tests.manual.downloads trino
	$(PY) -m tests.harness.peers fetch mysql
	LOGEION_BUILD=plain $(PY) -m pip install -qq --disable-pip-version-check --no-build-isolation --editable '.[dev,test-drivers]'
	$(PYTEST) -m release $(addprefix --ignore ,$(UPGRADE_TESTS)) $(TESTS)

.PHONY: types
types: install ## what a user's type checker sees of the built wheel: everything has a type
	test -x .tools/types/bin/pip || $(PYTHON) -m venv .tools/types
	.tools/types/bin/pip install -qq --disable-pip-version-check pyright==1.1.414
	rm -rf .tools/types/wheel
	LOGEION_BUILD=plain $(PY) .ci/check_tree.py --wheel .tools/types/wheel
	.tools/types/bin/pip install -qq --disable-pip-version-check --force-reinstall "$$(echo .tools/types/wheel/logeion-*.whl)[otel]"
	cd .tools/types && PATH="$$PWD/bin:$$PATH" VIRTUAL_ENV="$$PWD" bin/pyright --ignoreexternal --verifytypes logeion

.PHONY: tools
tools: install ## fetch foreign clients and brokers into .tools/ and compile the Java programs, for tests and benchmarks
	$(PY) -m tests.harness.peers fetch
	$(PY) -m tests.manual.downloads

##@ Simulators and faults

WORLDS := $(addprefix sim-,cluster transaction queue mirror tiering)
.PHONY: sim $(WORLDS) sim-group sim-consumer sim-raft sim-readers sim-planted
sim: $(WORLDS) sim-group sim-consumer sim-raft sim-readers sim-planted ## all simulators, SEEDS=10000 worlds each from SEED=0 on; one alone: sim-cluster, -transaction, -queue, -mirror, -tiering, -group, -consumer, -raft, -readers, -planted

$(WORLDS): sim-%: install
	$(PY) -m tests.sim.$*_world --start $(SEED) --seeds $(SEEDS) --jobs 2 --keep --go-on

sim-group: install
	echo classic consumer | xargs -n 1 -P 2 $(PY) -m tests.sim.group_world --start $(SEED) --seeds $(SEEDS) --protocol

sim-consumer: install
	$(PY) -m tests.sim.consumer_world --start $(SEED) --seeds $(SEEDS) --jobs 2
	$(PY) -m tests.sim.handler_world --start $(SEED) --seeds $(SEEDS) --jobs 2
	$(PY) -m tests.sim.retry_world --start $(SEED) --seeds $(SEEDS) --jobs 2

sim-raft: install
	$(PY) -m tests.sim.raft_world --start $(SEED) --seeds $(SEEDS)

READERS ?= 1000
sim-readers: install ## READERS=1000 consumers and queues from SEED=0 on: a warning before each loss, and no false alarm
	$(PY) -m tests.sim.reader_world --start $(SEED) --seeds $(READERS)

sim-planted: install
	$(PY) -m tests.sim.planted --jobs 2

.PHONY: fuzz
fuzz: compile ## damaged frames: FRAMES=1000000 into the decoders, 20,000 into a live node, from SEED=0; GATEWAYS=2
	$(PY) -m tests.wire.fuzz --frames $(FRAMES) --seed $(SEED)
	$(PY) -m tests.soak.fuzz_live --frames 20000 --seed $(SEED)

.PHONY: chaos
chaos: compile ## MINUTES=10 of faults of power, network, disks, clocks and processes, judged: SEED=0 draws the shape, or HOSTS=4 VOTERS=3; GATEWAYS=2
	$(PY) -m tests.hosts.chaos --minutes $(MINUTES) --hosts $(HOSTS) --voters $(VOTERS) --seed $(SEED) --or-processes

.PHONY: process-chaos
process-chaos: compile ## MINUTES=10 of kill -9, SIGSTOP and restarts on three nodes, judged; needs no root: SEED=0
	$(PY) -m tests.soak.chaos --minutes $(MINUTES) --seed $(SEED)

.PHONY: service-faults
service-faults: tools compile ## MINUTES=10 of the README's service with bad records, whole and partial outages and deploys, on Logeion, then Apache Kafka, judged: SEED=0
	$(PY) -m tests.soak.service --minutes $(MINUTES) --seed $(SEED)
	$(PY) -m tests.harness.peers run kafka -- $(PY) -m tests.soak.service --minutes $(MINUTES) --seed $(SEED)

.PHONY: client-kills
client-kills: KILLS = 6
client-kills: tools compile ## KILLS=6 of nodes, each with a return and an election, under nine clients at their defaults (needs Go)
	$(PY) -m tests.soak.client_kills --kills $(KILLS)

.PHONY: transaction-kills
transaction-kills: compile ## KILLS=500 of partitions, coordinators and nodes under transactions, judged: SEED=0
	$(PY) -m tests.soak.transaction_kills --kills $(KILLS) --seed $(SEED)

.PHONY: registry-kills
registry-kills: compile ## 100 kills of registries, leaders and nodes under registrations at three nodes, judged: SEED=0
	$(PY) -m tests.soak.registry_kills --kills 100 --seed $(SEED)

.PHONY: queue-kills
queue-kills: compile ## KILLS=500 of a queue's workers, its actors and nodes, judged: SEED=0
	$(PY) -m tests.soak.queue_kills --kills $(KILLS) --seed $(SEED)

.PHONY: stream-kills
stream-kills: KILLS = 200
stream-kills: compile ## KILLS=200 of a stream processor's instances and of brokers, beside an undisturbed run: SEED=0
	$(PY) -m tests.soak.stream_kills --kills $(KILLS) --seed $(SEED)

.PHONY: mirror-kills
mirror-kills: KILLS = 100
mirror-kills: tools compile ## KILLS=100 of actors and nodes that mirror a loaded Apache Kafka, and then a Logeion, judged: SEED=0
	$(PY) -m tests.soak.mirror_kills --source kafka --kills $(KILLS) --seed $(SEED)
	$(PY) -m tests.soak.mirror_kills --source logeion --kills $(KILLS) --seed $(SEED)

.PHONY: tiering-kills
tiering-kills: KILLS = 100
tiering-kills: tools compile ## KILLS=100 of actors, nodes and MinIO under a tiered topic, judged: SEED=0
	$(PY) -m tests.soak.tiering_kills --kills $(KILLS) --seed $(SEED)

.PHONY: database-kills
database-kills: KILLS = 100
database-kills: compile ## KILLS=100 of web process, relay, consumer and node under likes in PostgreSQL, then MariaDB, judged: SEED=0
	$(PY) -m tests.soak.database_kills --server postgresql --kills $(KILLS) --seed $(SEED)
	$(PY) -m tests.soak.database_kills --server mariadb --kills $(KILLS) --seed $(SEED)

##@ Platforms, deployments and upgrades

.PHONY: matrix
matrix: install ## the compiled wheel on each Python and on Debian's kernel, the plain one, and fresh clones (PARTS="3.14 kernel")
	$(PY) -m tests.matrix $(PARTS)

.PHONY: mac
mac: compile ## on a Mac: try the broker, and write what happens into mac-report.txt
	{ uname -a; sw_vers; $(PY) -VV; git rev-parse HEAD; $(BIN)/logeion demo; \
		$(PY) -m pytest tests/host tests/log/test_log.py tests/testing; } 2>&1 | tee mac-report.txt

.PHONY: containers
containers: install ## build the image, and run it under Podman and a kubelet (needs root): PARTS="image swap compose manifests kubernetes"
	$(PY) -m tests.deploy.containers $(PARTS)

.PHONY: deploying
deploying: install ## try the generated deployments with systemd and Ansible, in namespaces (needs root and ansible-playbook)
	$(PY) -m pytest -rs tests/deploy/trial.py

.PHONY: securing
securing: install ## secure a running cluster of three nodes under load
	$(PY) -m tests.soak.securing

.PHONY: upgrades
upgrades: compile ## under load, roll from 0.6.0 and back, and upgrade 0.1.0 by a full stop; deploy members of 0.6.0 to this code and back
	$(PY) -m pytest $(UPGRADE_TESTS)

.PHONY: rolling
rolling: compile ## one rolling upgrade and ten rolling restarts under load
	$(PY) -m tests.soak.rolling

##@ Comparisons with Apache Kafka

.PHONY: kafka-peer
kafka-peer: tools ## run the interop tests against a real Apache Kafka instead of Logeion
	$(PY) -m tests.harness.peers run kafka -- $(PY) -m pytest tests/interop

.PHONY: client-peer
client-peer: tools ## run the integration tests of the client and of streams against a real Apache Kafka instead of Logeion
	$(PY) -m tests.harness.peers run kafka -- $(PY) -m pytest tests/client/test_broker.py tests/client/test_sync.py \
		tests/client/test_subscriber.py tests/client/test_compat.py tests/client/test_guide.py \
		tests/client/test_run.py tests/client/test_run_safe.py tests/client/test_rebalances.py \
		tests/client/test_finished_on_brokers.py \
		tests/client/test_transactions.py tests/streams/test_broker.py tests/cli/test_letters.py -k 'not queues.md'
	$(PY) -m tests.harness.peers fetch queues
	$(PY) -m tests.harness.peers run --queues kafka -- $(PY) -m pytest tests/client/test_queues.py \
		tests/client/test_postponed_jobs.py tests/client/test_guide.py tests/cli/test_queue.py \
		tests/interop/test_share_groups.py -k 'queue or share or postponed'

.PHONY: acl-peer
acl-peer: tools ## record what a real Apache Kafka denies, and compare Logeion with it on 10,000 sets of rules too
	$(PY) -m tests.access.table
	$(PY) -m pytest -s tests/access/test_table.py tests/access/test_decisions.py

.PHONY: tiering-peer
tiering-peer: tools ## record the offsets and refusals of a tiering Apache Kafka, and compare Logeion with them
	$(PY) -m tests.harness.peers fetch tiering
	$(PY) -m tests.tiering.peer
	$(PY) -m pytest tests/tiering/test_as_kafka.py

.PHONY: exactly-once
exactly-once: install ## kill Kafka Streams, Connect and Flink inside transactions: on Apache Kafka, then on Logeion
	$(PY) -m tests.harness.peers fetch kafka streams flink
	$(PY) -m tests.harness.peers run kafka -- $(PY) -m pytest -rP tests/interop/exactly_once.py
	$(PY) -m pytest -rP tests/interop/exactly_once.py

##@ Benchmarks

.PHONY: bench
bench: tools compile ## measure the published tables beside Kafka and other peers (over an hour, needs Go; STEPS="start failover" for some)
	$(PY) -m bench $(STEPS)

.PHONY: bench-limits
bench-limits: tools compile ## measure the promised limits of time and memory, on an idle machine (LIMITS=bench.queues for one)
	@failed=; for module in $(LIMITS); do echo "python -m $$module"; $(PY) -m $$module || failed+=" $$module"; done; \
		test -z "$$failed" || { echo "failed:$$failed" >&2; exit 1; }

.PHONY: bench-micro
bench-micro: install ## the pytest-benchmark suite: the wire codec and the log, in plain Python
	$(PY) -m pytest bench/micro --benchmark-only --benchmark-columns=median,iqr,ops --benchmark-sort=name

##@ Releases

.PHONY: release-check
release-check: compile ## hours of checks, each recorded with its commit: PARTS="tests sim chaos kills upgrades matrix containers dist"
	$(PY) -m tests.release $(PARTS)

.PHONY: record-release
record-release: install ## store samples of this commit's data in tests/released, which later commits must open
	$(PY) -m tests.released.record

.tools/release/.installed: .ci/dist-requirements.txt
	test -x .tools/release/bin/pip || $(PYTHON) -m venv .tools/release
	.tools/release/bin/python -m pip install -qq --disable-pip-version-check --requirement $<
	@touch $@

.PHONY: dist
dist: install .tools/release/.installed ## replace dist/ by the sdist, the plain wheel and a manylinux wheel, checked by twine
	$(PY) .ci/dist.py

.PHONY: dist-check
dist-check: dist ## `make dist`, then install each file outside the checkout and run the README (needs root)
	$(PY) -m tests.manual.downloads
	LOGEION_REQUIRE_ALL=1 $(PY) -m pytest tests/manual/dist_files.py

.PHONY: wheel
wheel: install ## build the compiled wheel into dist/
	LOGEION_BUILD=$${LOGEION_BUILD:-compiled} $(PY) .ci/check_tree.py --wheel dist

# Builds go to $CARGO_TARGET_DIR, by default outside the repository, so that every clone and every run shares them.
# CONTRIBUTING.md describes the two build profiles.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

export PYTHONDONTWRITEBYTECODE := 1
CARGO_TARGET_DIR ?= $(HOME)/.cache/flotilla/target
# Tests and build scripts run in other directories, so paths must be absolute. Make's abspath would split them at spaces.
absolute = $(shell realpath --canonicalize-missing --no-symlinks -- "$(1)")
override CARGO_TARGET_DIR := $(call absolute,$(CARGO_TARGET_DIR))
export CARGO_TARGET_DIR
export PATH := $(PATH):$(HOME)/.cargo/bin
ifdef FLOTILLA_CONFORMANCE
override FLOTILLA_CONFORMANCE := $(call absolute,$(FLOTILLA_CONFORMANCE))
export FLOTILLA_CONFORMANCE
endif
ifdef FLOTILLA_BINARY
override FLOTILLA_BINARY := $(call absolute,$(FLOTILLA_BINARY))
export FLOTILLA_BINARY
endif

# Selects the features of `make test`, so that the builds share their crates. `--examples` makes cargo count
# dev-dependencies without building them.
TEST_FEATURES := --no-default-features --examples

RELEASE := $(CARGO_TARGET_DIR)/release
FLOTILLA := $(or $(FLOTILLA_BINARY),$(CARGO_TARGET_DIR)/debug/flotilla)
NODES ?= 3
HTTP_PORT ?= 9480
DATA ?= data
PROMETHEUS_CONFIG ?= $(DATA)/prometheus.yml
UP_FLAGS ?= --log.level=warn
IMAGE ?= flotilla:0.5.0
PEERS := $(CARGO_TARGET_DIR)/peers
BENCH_FLAGS ?= --instances 20 --hours 2
COMPARE_FLAGS ?= --instances 20 --hours 2
FUZZ_SECONDS ?= 120

.PHONY: help run demo test test-gate test-deep test-all test-conformance test-promql build tools install lint lint-quick lint-clippy fmt dist image tsload bench compare live bench-scrape bench-interfaces bench-forward fuzz test-deploy

help: ## Show what can be made
	@grep -E '^[a-z-]+:.*## ' $(firstword $(MAKEFILE_LIST)) | sed -E 's/:.*## /\t/' | expand -t 18

run: install ## Run a local cluster with its data in ./data; NODES=, HTTP_PORT=, DATA=, PROMETHEUS_CONFIG= and UP_FLAGS= change it
ifndef FLOTILLA_BINARY
	cargo build --locked $(TEST_FEATURES) --bin flotilla
	@echo 'This is the quick build, which is not optimized. For real load: make build run FLOTILLA_BINARY=$(RELEASE)/flotilla'
endif
	@[[ -e "$(DATA)/prometheus.yml" ]] || install -D --mode=644 deploy/demo/prometheus.yml "$(DATA)/prometheus.yml"
	@FLOTILLA_SCRAPE__CONFIG_FILE="$(PROMETHEUS_CONFIG)" exec "$(FLOTILLA)" up --nodes $(NODES) --data "$(DATA)" \
	  --http-port $(HTTP_PORT) $(UP_FLAGS) > >(exec scripts/welcome)

demo: ## Monitor this machine in the cluster of `make run`, with a dashboard, an alert and a webhook; takes its HTTP_PORT= and DATA=
	@exec scripts/demo.py --flotilla "$(FLOTILLA)" --url http://127.0.0.1:$(HTTP_PORT) --data "$(DATA)" \
	  --downloads "$(PEERS)/demo" $(DEMO_FLAGS)

test: install ## Run the quick tests; TESTS= selects tests by parts of their names, and SERVICE= those of one service
	@scripts/run_tests.py --parts="$(PART)" --names="$(TESTS)" --service="$(SERVICE)" $(TEST_FLAGS)

test-gate: install ## Run the tests that .ci/run adds to the quick ones; PART= selects stages
	@scripts/run_tests.py --tier=gate --parts="$(PART)" --names="$(TESTS)" $(TEST_FLAGS)

# An optimized binary is rebuilt first, because an outdated one would pass for a change that it lacks.
OPTIMIZED := $(if $(FLOTILLA_BINARY),,$(wildcard $(RELEASE)/flotilla))
DEEP_RUN = scripts/run_tests.py --tier=deep --parts="$(PART)" --names="$(TESTS)" $(if $(SEED),--seed="$(SEED)") \
  $(if $(SEEDS),--seeds="$(SEEDS)") $(TEST_FLAGS)

test-deep: install ## Run what .ci/run leaves out, with fresh seeds; PART= selects parts, SEEDS= the number of seeds, SEED= the first
ifneq ($(OPTIMIZED),)
	@$(DEEP_RUN) --check-arguments
	@$(MAKE) --no-print-directory build
endif
	@$(if $(OPTIMIZED),FLOTILLA_BINARY="$(OPTIMIZED)") $(DEEP_RUN)

test-all: install ## Also run the other process tests, real clients, browsers, jepsen and the simulation; with FLOTILLA_CONFORMANCE=DIR also the conformance tests
	@scripts/run_tests.py --tier=all --names="$(TESTS)" $(TEST_FLAGS)

test-conformance: install ## Run only the tests that need the conformance data in FLOTILLA_CONFORMANCE=DIR
	@scripts/run_tests.py --tier=conformance --names="$(TESTS)" $(TEST_FLAGS)

test-promql: install ## Run the PromQL test scripts of the clone of Prometheus in PROMETHEUS=DIR
	@scripts/test-promql "$(PROMETHEUS)"

fuzz: install ## Fuzz each parser for two minutes; FUZZ_SECONDS= and FUZZ_TARGETS= change that
	@scripts/fuzz $(FUZZ_SECONDS) $(FUZZ_TARGETS)

test-deploy: build ## Test the Helm chart and the other files in ./deploy with real tools from conda-forge
	FLOTILLA_BINARY="$(RELEASE)/flotilla" scripts/test-deploy

build: install ## Build the optimized flotilla binary, to install or to measure
	cargo build --release --locked --package node --bin flotilla

tools: install ## Build optimized: flotilla, the test harnesses jepsen and sim and the load generator tsload
	cargo build --release --locked --workspace --examples --bins

install: ## Install the build's dependencies, and point cargo at them
	@scripts/install $(ROCKSDB_FLAGS)

lint: lint-quick lint-clippy ## Check format, lints and links; changes nothing

lint-quick: install ## Run the lints that compile nothing
	cargo fmt --all --check
	scripts/check-features
	scripts/check_links.py
	scripts/lint-python
	scripts/lint-release
	scripts/npm-ui run lint

# Clippy's outputs have the same names in every checkout. The argument with this checkout's path makes it check them again.
# Nothing is linked, so JEMALLOC_OVERRIDE saves the build of jemalloc, and UI_ASSETS that of the UI.
lint-clippy: install
	JEMALLOC_OVERRIDE=/dev/null UI_ASSETS= cargo clippy --locked --workspace --all-targets -- -D warnings --remap-path-prefix="$(CURDIR)=."

fmt: ## Format all code
	cargo fmt --all
	scripts/npm-ui run format

# Packages and images link the same RocksDB as the tests.
BUILD_SHIPPED := $(MAKE) build ROCKSDB_FLAGS=--no-fallback

dist: ## Write a tarball and a Debian package to ./dist
	$(BUILD_SHIPPED)
	@command -v dpkg-shlibdeps >/dev/null || scripts/packages dpkg-dev
	scripts/dist "$(RELEASE)/flotilla" dist

# The C library of the Dockerfile's BASE_IMAGE. A binary that is linked with a newer one, or with another kind, does not run there.
IMAGE_LIBC := glibc 2.36
HOST_LIBC := $(shell getconf GNU_LIBC_VERSION 2>/dev/null)

image: ## Build the container image; IMAGE= names it, IMAGE_TARGET=prometheus replaces Prometheus's
ifeq ($(IMAGE_LIBC),$(shell printf '%s\n' "$(IMAGE_LIBC)" "$(or $(HOST_LIBC),other)" | sort --version-sort | tail -n 1))
	$(BUILD_SHIPPED)
	scripts/image "$(RELEASE)/flotilla" $(IMAGE)
else
	DOCKER_BUILDKIT=1 docker build --build-arg ROCKSDB_COMPILE --target $(or $(IMAGE_TARGET),compiled) --tag $(IMAGE) .
endif

tsload: install ## Build the load generator
	cargo build --release --locked --package tsload

# Benchmarks do not use `tools`, which builds flotilla with features that only the test harnesses need.
bench: build tsload ## Measure writes and queries of a local three-node cluster; BENCH_FLAGS= changes the workload
	PATH="$(RELEASE):$$PATH" bench/sidebyside.py --only flotilla-3 $(BENCH_FLAGS)

compare: build tsload ## Compare with Prometheus and VictoriaMetrics; COMPARE_FLAGS= changes the workload
	scripts/unpack-debian "$(PEERS)" prometheus:prometheus victoria-metrics:victoria-metrics
	PATH="$(RELEASE):$(PEERS):$$PATH" bench/sidebyside.py $(COMPARE_FLAGS)

bench-scrape: build ## Compare the cost of scraping with Prometheus and VictoriaMetrics; SCRAPE_FLAGS= changes the workload
	scripts/unpack-debian "$(PEERS)" prometheus:prometheus victoria-metrics:victoria-metrics
	PATH="$(RELEASE):$(PEERS):$$PATH" bench/scrape.py $(SCRAPE_FLAGS)

bench-interfaces: build ## Compare the cost of every route and tool with Prometheus and VictoriaMetrics; INTERFACES_FLAGS= selects rows
	scripts/unpack-debian "$(PEERS)" prometheus:prometheus promtool:promtool $(addprefix victoria-metrics:,victoria-metrics vmctl vmbackup vmrestore)
	PATH="$(RELEASE):$(PEERS):$$PATH" bench/interfaces.py $(INTERFACES_FLAGS)

live: build ## Compare the cost in steady state, with a real Prometheus as the sender; LIVE_FLAGS= changes the workload
	scripts/unpack-debian "$(PEERS)" prometheus:prometheus victoria-metrics:victoria-metrics
	scripts/unpack-debian "$(PEERS)/exporter" prometheus-node-exporter:prometheus-node-exporter
	PATH="$(RELEASE):$(PEERS):$(PEERS)/exporter:$$PATH" bench/live.py $(LIVE_FLAGS)

bench-forward: build tsload ## Compare the cost of forwarding with Prometheus, and time a backlog; FORWARD_FLAGS= changes the workload
	scripts/unpack-debian "$(PEERS)" prometheus:prometheus victoria-metrics:victoria-metrics
	scripts/unpack-debian "$(PEERS)/exporter" prometheus-node-exporter:prometheus-node-exporter
	PATH="$(RELEASE):$(PEERS):$(PEERS)/exporter:$$PATH" bench/forward.py $(FORWARD_FLAGS)

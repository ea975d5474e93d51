# Builds go to $CARGO_TARGET_DIR, by default outside the repository, so that every clone and every run shares them.
# CONTRIBUTING.md describes the build profile and the features.
SHELL := /bin/bash
.SHELLFLAGS := -eu -o pipefail -c
.DEFAULT_GOAL := help

export PYTHONDONTWRITEBYTECODE := 1
CARGO_TARGET_DIR ?= $(HOME)/.cache/flotilla/target
# Tests and build scripts run in other directories, so paths must be absolute. Make's abspath would split them at spaces.
absolute = $(shell realpath --canonicalize-missing --no-symlinks -- "$(1)")
override CARGO_TARGET_DIR := $(call absolute,$(CARGO_TARGET_DIR))
export CARGO_TARGET_DIR
# ccache stands in for the C and C++ compilers of RocksDB where it is installed; a folder that is missing does no harm.
export PATH := /usr/lib/ccache:$(PATH):$(HOME)/.cargo/bin
ifdef FLOTILLA_CONFORMANCE
override FLOTILLA_CONFORMANCE := $(call absolute,$(FLOTILLA_CONFORMANCE))
export FLOTILLA_CONFORMANCE
endif

# Prefix for commands that compile: it points cargo at the built web UI and the prebuilt RocksDB, if they can be had.
BUILD_ENV := scripts/with-ui scripts/with-rocksdb
# Selects the features that `cargo test --workspace` selects, so that the builds share their crates. `--examples` makes cargo count
# dev-dependencies. Only jepsen has an example, which is not needed.
TEST_FEATURES := --workspace --exclude jepsen --examples

RELEASE := $(CARGO_TARGET_DIR)/release
NODES ?= 3
HTTP_PORT ?= 9480
DATA ?= data
PROMETHEUS_CONFIG ?= $(DATA)/prometheus.yml
UP_FLAGS ?= --log.level=warn
IMAGE ?= flotilla:0.2.0
PEERS := $(CARGO_TARGET_DIR)/peers
BENCH_FLAGS ?= --instances 20 --hours 2
COMPARE_FLAGS ?= --instances 20 --hours 2
FUZZ_SECONDS ?= 120

.PHONY: help run demo test test-conformance check build tools install lint fmt dist image tsload bench compare live bench-scrape fuzz test-deploy

help: ## Show what can be made
	@grep -E '^[a-z-]+:.*## ' $(firstword $(MAKEFILE_LIST)) | sed -E 's/:.*## /\t/' | expand -t 18

run: install ## Run a local cluster with its data in ./data; NODES=, HTTP_PORT=, DATA=, PROMETHEUS_CONFIG= and UP_FLAGS= change it
	$(BUILD_ENV) cargo build --release --locked $(TEST_FEATURES) --bin flotilla
	@[[ -e "$(DATA)/prometheus.yml" ]] || install -D --mode=644 deploy/demo/prometheus.yml "$(DATA)/prometheus.yml"
	@FLOTILLA_SCRAPE__CONFIG_FILE="$(PROMETHEUS_CONFIG)" exec "$(RELEASE)/flotilla" up --nodes $(NODES) --data "$(DATA)" \
	  --http-port $(HTTP_PORT) $(UP_FLAGS) > >(exec scripts/welcome)

demo: ## Monitor this machine in the cluster of `make run`, with node_exporter, an alert and a webhook; takes its HTTP_PORT= and DATA=
	@exec scripts/demo.py --flotilla "$(RELEASE)/flotilla" --url http://127.0.0.1:$(HTTP_PORT) --data "$(DATA)" \
	  --downloads "$(PEERS)/exporter" $(DEMO_FLAGS)

test: install ## Run the tests that this machine can; with FLOTILLA_CONFORMANCE=DIR also those that need the conformance data
	@$(BUILD_ENV) scripts/run_tests.py $(TEST_FLAGS)

test-conformance: install ## Run only the tests that need the conformance data in FLOTILLA_CONFORMANCE=DIR
	@$(BUILD_ENV) scripts/run_tests.py conformance

fuzz: install ## Fuzz each parser for two minutes; FUZZ_SECONDS= and FUZZ_TARGETS= change that
	@scripts/fuzz $(FUZZ_SECONDS) $(FUZZ_TARGETS)

test-deploy: build ## Test the Helm chart and the other files in ./deploy with real tools from conda-forge
	FLOTILLA_BINARY="$(RELEASE)/flotilla" scripts/test-deploy

check: lint ## Lint, and run the tests that start no cluster
	@$(BUILD_ENV) scripts/run_tests.py fast

build: install ## Build the flotilla binary to install, without the features that tests need
	$(BUILD_ENV) cargo build --release --locked --package node --bin flotilla

tools: install ## Build flotilla with the test harnesses jepsen and sim and the load generator tsload
	$(BUILD_ENV) cargo build --release --locked --workspace --examples --bins

install:
	@scripts/install

lint: install ## Check format, lints and documentation; changes nothing
	cargo fmt --all --check
	scripts/check-features
	scripts/lint-python
	scripts/lint-release
	scripts/npm-ui run lint
	$(BUILD_ENV) cargo clippy --release --locked --workspace --all-targets -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(BUILD_ENV) cargo doc --release --locked --workspace --no-deps --lib --bin flotilla --examples

fmt: ## Format all code
	cargo fmt --all
	scripts/npm-ui run format

# The compiled RocksDB uses less memory than the prebuilt one: docs/benchmarks.md.
dist image: export ROCKSDB_COMPILE := 1

dist: build ## Write a tarball and a Debian package to ./dist
	@command -v dpkg-shlibdeps >/dev/null || scripts/packages dpkg-dev
	scripts/dist "$(RELEASE)/flotilla" dist

image: build ## Build the container image from the built binary; IMAGE= names it
	scripts/image "$(RELEASE)/flotilla" $(IMAGE)

tsload: ## Build the load generator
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

live: build ## Compare the cost in steady state, with a real Prometheus as the sender; LIVE_FLAGS= changes the workload
	scripts/unpack-debian "$(PEERS)" prometheus:prometheus victoria-metrics:victoria-metrics
	scripts/unpack-debian "$(PEERS)/exporter" prometheus-node-exporter:prometheus-node-exporter
	PATH="$(RELEASE):$(PEERS):$(PEERS)/exporter:$$PATH" bench/live.py $(LIVE_FLAGS)

# `make test` is the whole gate, the same for people and for CI; `make demo` shows what redrive does. Both set up what
# they need. Built things go to CARGO_TARGET_DIR, by default `target`.

SHELL := bash
.SHELLFLAGS := -euo pipefail -c
.DEFAULT_GOAL := help
.PHONY: help setup demo quick test test-full lint test-chart test-cluster test-k8s image chart dist compat sanitize soak bench bench-quick clean

# The demo and the tests build the C libraries with the same features, and therefore only once.
cargo_demo = cargo build --locked --package redrive --package redrive-demo --features redrive/release
cargo_bench = cargo build --locked --package redrive --package redrive-bench --features redrive/release --profile production
run_bench = REDRIVE_KAFKA_JVM="$${REDRIVE_KAFKA_JVM:--Xmx1g}" $${CARGO_TARGET_DIR:-target}/production/redrive-bench
# These crates link the C libraries, which features of their own would compile again.
links_kafka = $(filter redrive redrive-kafka redrive-ops redrive-testkit,$(CRATE))
crate_tests = $(if $(links_kafka),--target $(subst -,_,$(CRATE)) -- --lib,-- --package $(CRATE) --lib)
# Broker tests take minutes, so they run only with a filter. A filter also selects tests outside the gate.
quick_targets = $(or $(TARGETS),--lib --test it --test compat_offline $(if $(TEST),--test broker))
quick_tier = $(if $(TEST),$(if $(filter full,$(REDRIVE_TEST_SIZE)),soak,full),gate)

help: ## this list
	@sed -n 's/^\([a-z0-9-]*\):.*## /\1\t/p' Makefile | while IFS=$$'\t' read -r name text; do printf 'make %-12s %s\n' "$$name" "$$text"; done

setup: ## check what the build needs; install it where that may be done
	@scripts/setup kafka

demo: setup ## two processes, a flaky handler, a kill, and the ledger of every record
	$(cargo_demo)
	$${CARGO_TARGET_DIR:-target}/debug/redrive-demo $(DEMO)

quick: ## unit and integration tests; TEST=filter selects tests, broker tests too; CRATE=redrive-core runs one crate's unit tests
	@scripts/setup $(if $(CRATE),$(if $(links_kafka),kafka,build),$(if $(findstring --test broker,$(quick_targets)),test,build))
	scripts/run-tests --tier $(quick_tier) $(TEST) $(if $(CRATE),$(crate_tests),-- $(quick_targets))

test: ## the whole gate; AREA=lint, unit, sim, it, page, chart or broker runs that part alone
	@scripts/gate $(AREA)

test-full: ## the gate and the tests outside it; AREA selects a part of the gate, or tests by name, such as dead_letters
	@scripts/gate --full $(AREA)

lint: ## the part of the gate that lints Python, shell scripts and JavaScript; `make test AREA=lint` includes Rust
	@scripts/lint

test-chart: ## the part of the gate that renders the chart; REDRIVE_HELM=3 takes Helm 3
	@scripts/setup chart
	helm/tests/.venv/bin/python -m unittest discover --start-directory helm/tests

test-cluster: ## MSK IAM, OIDC and packet loss, in network namespaces; needs root
	@tests/cluster/run

test-k8s: ## the chart on a real Kubernetes node; needs root; REDRIVE_K8S_BINARY=FILE skips the build
	@tests/k8s/run

image: ## build the container image, start it and check it; IMAGE=NAME:TAG names it; PLATFORM=linux/amd64 selects its architecture
	@scripts/image $(IMAGE)

chart: ## pack the Helm chart
	@scripts/package $${CARGO_TARGET_DIR:-target}/chart

dist: ## build the release archive for this machine, with its checksum
	@scripts/dist

compat: setup ## upgrade from each release, built from git history, and share a group with the latest
	@scripts/compat check

sanitize: ## the tests of redrive-kafka and a chaos round with AddressSanitizer; PART=tests or round runs that part alone
	@scripts/sanitize $(PART)

soak: ## the long tests, which can take hours; SOAK_MINUTES sets the budget; PART=full, compat, cluster, k8s, sim, fuzz, broker or chaos runs that part alone
	@scripts/soak $(PART)

bench: ## redrive beside its peers and bare loops, and at scale; BENCH=headline runs the main comparisons, BENCH=--help lists all
	@scripts/setup bench
	@$(cargo_bench)
	@$(run_bench) $(BENCH)

bench-quick: setup ## workloads W1 to W5, once and with fewer records
	@$(cargo_bench)
	@$(run_bench) w1 w2 w3 w4 w5 --records 300000 --rounds 1 $(BENCH)

clean: ## remove what was built; Kafka's fetched jars stay in the user's cache
	cargo clean

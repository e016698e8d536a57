# What people run. CI calls the same words.
.PHONY: dev build check test test-fast test-real test-one test-long fuzz bench bench-all bench-fresh bench-rights

CARGO ?= cargo
export VERSUS_DOCUMENT ?= $(CURDIR)/docs/performance.md

# Most Rust tests wait for timers, so more of them run at a time than there are cores.
export RUST_TEST_THREADS ?= 8

dev: ## weir in front of a simulated cluster
	@echo "Compiling weir. The first build takes a few minutes."
	$(CARGO) run --bin weir -- dev

build:
	$(CARGO) build --release --bin weir

check: ## formatting, lints and licences
	$(CARGO) fmt --all --check
	tests/with-build-cache.sh $(CARGO) clippy --workspace --all-targets --quiet -- -D warnings
	tests/deny.sh

test: ## everything that CI runs; LANES sets how many jobs run at a time
	@tests/run.sh $(if $(LANES),-lanes $(LANES))

test-fast: ## most Rust tests: no Go, no real apiserver
	@tests/with-build-cache.sh tests/fast.sh

test-real: ## the tests against the real etcd, kube-apiserver, kubectl and client-go
	@tests/run.sh -job real -test '$(value TEST)'

test-one: ## one job of `make test`, or some of its tests: make test-one JOB=suite TEST=TestWR02
	@tests/run.sh -job '$(or $(JOB),suite)' -test '$(value TEST)'

test-long: ## `make test` with the full counts of seeds, faults and requests, long outages, and older Kubernetes releases
	@WEIR_LONG=1 tests/run.sh

fuzz: ## each target of fuzz/ for a minute, or for WEIR_FUZZ_SECONDS
	fuzz/run.sh

bench: ## eleven rows beside the real kube-apiserver: processor time for each answer, written to docs/performance.md
	$(CARGO) build --release --quiet --bin weir
	WEIR_BIN=$(CURDIR)/target/release/weir tests/real/versus/run.sh

bench-all: bench bench-fresh bench-rights ## the same with weir as processes, storms, memory, latency, fresh answers, micro-benchmarks, and the bounds measured
	WEIR_BIN=$(CURDIR)/target/release/weir VERSUS_TOPOLOGY=processes tests/real/versus/run.sh
	WEIR_BIN=$(CURDIR)/target/release/weir VERSUS_MORE=1 tests/real/versus/run.sh
	$(CARGO) bench --quiet -p weir-bench

bench-fresh: ## answers that have to be fresh, before real apiservers and beside their own; about 10 minutes
	$(CARGO) build --release --quiet --bin weir
	WEIR_BIN=$(CURDIR)/target/release/weir tests/real/bench/run.sh

bench-rights: ## what rights, passthrough and a noisy client cost, before real apiservers
	$(CARGO) build --release --quiet --bin weir
	cd tests/real && WEIR_BIN=$(CURDIR)/target/release/weir go test ./bounds -run '^$$' -bench . -benchtime 1x -timeout 30m

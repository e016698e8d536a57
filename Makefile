# What people run. CI calls the same words.
.PHONY: dev build check test test-fast test-real test-long fuzz bench bench-all bench-fresh bench-rights

CARGO ?= cargo
export VERSUS_DOCUMENT ?= $(CURDIR)/docs/performance.md

dev: ## weir in front of a simulated cluster
	$(CARGO) run --quiet --bin weir -- dev

build:
	$(CARGO) build --release --bin weir

check: ## formatting, lints, licences: the fast ones
	$(CARGO) fmt --all --check
	$(CARGO) clippy --workspace --all-targets --quiet -- -D warnings
	tests/deny.sh

test: ## everything that CI runs
	tests/run.sh

test-fast: ## unit, property and integration tests, without the real apiserver
	$(CARGO) test --workspace --quiet

test-real: ## the suite against the real etcd, kube-apiserver, kubectl and client-go
	$(CARGO) build --quiet --bin weir
	tests/real/run.sh

test-long: ## more seeds, more faults, more requests
	WEIR_SEEDS=20000 $(CARGO) test --workspace --quiet
	$(CARGO) build --quiet --bin weir
	WEIR_LONG=1 tests/real/run.sh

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

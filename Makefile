# What people run. CI calls the same words.
.PHONY: help dev build image docs dist publish attach check test test-all test-rest test-real test-one test-long test-release test-cluster fuzz bench bench-cluster bench-headlines bench-chart bench-offload bench-waits bench-defaults bench-definitions bench-events bench-largest bench-recovery bench-scale bench-round-trips bench-weights bench-all bench-controllers

CARGO ?= cargo
# Empty if the working tree differs from its commit.
CLEAN_COMMIT = $(shell test -e .git && test -z "$$(git status --porcelain)" && git rev-parse HEAD)
# The benchmarks build weir, and name its commit above their tables, unless WEIR_BIN is given.
BENCHED = $(if $(WEIR_BIN),,build)
BENCH_BUILD ?= $(if $(WEIR_BIN),,$(shell test -e .git && echo commit $$(git rev-parse --short=8 HEAD) $$(git diff --quiet HEAD -- . ':!docs' ':!*.md' || echo with changes)))
BENCH = BENCH_BUILD='$(BENCH_BUILD)' WEIR_BIN=$(or $(WEIR_BIN),$(CURDIR)/target/release/weir) tests/real/bench/run.sh
DRAW_CHART = go -C tests/real/bench/chart run . $(CURDIR)
BENCH_PAGE = docs/performance.md
export VERSUS_DOCUMENT ?= $(CURDIR)/$(BENCH_PAGE)

# Naming a small test gives the dependencies the features that they have in `make test`, which then reuses this build.
dev: ## weir in front of a simulated cluster
	@echo "Compiling weir. The first build takes a few minutes."
	$(CARGO) build --workspace --no-default-features --bin weir --test sim
	$(or $(CARGO_TARGET_DIR),target)/debug/weir dev --admin 127.0.0.1:9090

help: ## this list
	@sed -n 's/^\([a-z-]*\):.* ## /\1|/p' Makefile | awk -F '|' '{ printf "%-18s %s\n", $$1, $$2 }'

build: ## the release build, in target/release
	$(CARGO) build --release --bin weir --bin weir-floor

image: ## the container image, in target/weir-image.tar; IMAGE=NAME:TAG names it, and WEIR_BIN saves the build
	$(if $(WEIR_BIN),,WEIR_COMMIT=$(CLEAN_COMMIT) $(CARGO) build --release --locked --package weir-cli)
	release/image.sh "$(or $(WEIR_BIN),$(or $(CARGO_TARGET_DIR),target)/release/weir)" target/weir-image.tar "$(IMAGE)"

docs: ## the manual as a book with search, in target/manual; a broken link fails it
	rm -rf target/manual
	release/book.py . target/manual

dist: ## the last commit as a release, in target/dist: the archive with the manual, the chart, the image and their checksums
	release/dist.sh

publish: ## the last commit's image and chart, pushed to REGISTRY; DIST=target/dist saves the build
	@release/publish.sh "$$REGISTRY" "$$DIST"

attach: ## the archives in target/dist, as the GitHub release of TAG
	@release/attach.sh "$$TAG" target/dist

check: ## formatting, lints and licences
	$(CARGO) fmt --all --check
	tests/with-build-cache.sh $(CARGO) clippy --workspace --all-targets --quiet -- -D warnings
	tests/deny.sh

test: ## the Rust tests, which need only Rust, make and a C compiler
	@tests/rust.sh

test-all: ## the gate: also the lints and the real apiserver. It installs what it needs; LANES sets how many jobs run at a time
	@tests/run.sh $(if $(LANES),-lanes $(LANES))

test-rest: ## the rest of the gate, after `make test` has passed
	@tests/run.sh -after-make-test $(if $(LANES),-lanes $(LANES))

test-real: ## the tests against the real etcd, kube-apiserver, kubectl and client-go
	@tests/run.sh -job real -test '$(value TEST)'

test-one: ## one job of `make test-all`, or some of its tests: make test-one JOB=suite TEST=TestWR02
	@tests/run.sh -job '$(or $(JOB),suite)' -test '$(value TEST)'

test-long: ## what the gate leaves out; or one job, or some of its tests: make test-long JOB=outages TEST=Shard
	@WEIR_LONG=1 tests/run.sh -job '$(JOB)' -test '$(value TEST)' $(if $(LANES),-lanes $(LANES))

test-release: ## the long jobs that the last commit has not passed yet, and a table of all; CONTRIBUTING.md explains JOB, SINCE and REPEAT
	@WEIR_LONG=1 tests/run.sh -release -job '$(JOB)' -since '$(SINCE)' -repeat '$(REPEAT)'

test-cluster: ## the chart, the guides and routed pods on real kubelets; WEIR_CLUSTER=kubeconfig uses an existing cluster
	@WEIR_LONG=1 tests/run.sh -job nodes -test '$(value TEST)'

fuzz: ## each target of fuzz/ for a minute, or for WEIR_FUZZ_SECONDS
	fuzz/run.sh

bench: bench-offload bench-waits bench-defaults ## three benchmarks that need no root; each updates its table

bench-offload bench-defaults bench-largest bench-recovery bench-scale bench-round-trips: BENCH_PAGE = tests/real/bench/README.md

bench-cluster: $(BENCHED) ## a whole cluster with hollow nodes, directly and through weir; needs root; updates docs/performance.md
	$(BENCH) cluster
	$(DRAW_CHART)

bench-headlines: export CLUSTER_HEADLINES = 1
bench-headlines: bench-cluster ## one more run of the rows of bench-cluster that the README quotes; three runs give their medians

bench-chart: ## the README's chart and the table of savings, from the tables of docs/performance.md
	$(DRAW_CHART)

bench-waits: $(BENCHED) ## how long an ordinary client waits, directly and through weir; updates docs/performance.md
	$(BENCH) waits

bench-defaults: $(BENCHED) ## CPU time and bytes for the requests of client-go; updates tests/real/bench/README.md
	$(BENCH) defaults

bench-definitions: $(BENCHED) ## the apiserver's CPU time and the events' delay for a custom resource with a large CRD
	$(BENCH) definitions

bench-events: $(BENCHED) ## the control plane's CPU time for lists and watches of one pod's Events; updates docs/performance.md
	$(BENCH) events

bench-offload: $(BENCHED) ## the real kube-apiserver's CPU time and requests, without and with weir; updates tests/real/bench/README.md
	$(BENCH) offload

bench-largest: $(BENCHED) ## 150,000 pods over the chart's default shards; needs 20 GiB; updates tests/real/bench/README.md
	$(BENCH) largest

bench-recovery: $(BENCHED) ## the CPU time of a failover and of a resumed watch, with 5,000 kubelets; updates tests/real/bench/README.md
	$(BENCH) recovery

bench-scale: $(BENCHED) ## memory and CPU time for up to 16 shards and 1,000,000 pods; needs 16 GiB; updates tests/real/bench/README.md
	$(BENCH) scale

bench-round-trips: $(BENCHED) ## a large list over links of 2, 20 and 80 ms; needs root; updates tests/real/bench/README.md
	$(BENCH) round-trips

bench-weights: export WEIGHTS_FILE ?= $(CURDIR)/forecast/src/metrics/weights.json
bench-weights: $(BENCHED) ## the weights of `weir advise` for the pinned and the newest kube-apiserver, or for WEIR_RELEASE; updates their file
	for release in $(or $(WEIR_RELEASE),pinned newest); do WEIR_RELEASE=$$release $(BENCH) weights || exit; done

bench-all: bench-cluster bench bench-definitions bench-events bench-largest bench-recovery bench-scale bench-round-trips bench-controllers ## every benchmark, including those in Rust
	tests/with-build-cache.sh $(CARGO) test --profile real --quiet --workspace --lib decision_time -- --ignored --nocapture
	tests/with-build-cache.sh $(CARGO) test --profile real --quiet --workspace --lib webhook_time -- --ignored --nocapture

bench-controllers: export WEIR_BIN ?= $(CURDIR)/target/release/weir
bench-controllers: $(BENCHED) ## memory and received bytes of a sharded controller's replicas, against the unsharded leader
	tests/with-build-cache.sh $(CARGO) build --profile real --quiet --workspace --example sharded_member --example measured_operator
	tests/real/install-newest.sh > /dev/null
	tests/with-build-cache.sh go -C tests/real test ./jobset -run '^$$' -bench JobSetCost -benchtime 1x -timeout 1h
	WEIR_RELEASE=newest tests/with-build-cache.sh \
		go -C tests/real test ./sharding -run '^$$' -bench 'LeaderCost|MemberCost' -benchtime 1x -timeout 1h

//! End-to-end tests of the binary: output and exit codes. Serving behavior is tested in process, in the
//! `tests` crate.

#[cfg(test)]
mod advise;
#[cfg(test)]
mod audit;
#[cfg(test)]
#[cfg(target_os = "linux")]
mod audit_pipe;
#[cfg(test)]
mod bench;
#[cfg(test)]
mod canaries;
#[cfg(test)]
mod dev;
#[cfg(test)]
mod docs;
#[cfg(test)]
mod drain;
#[cfg(test)]
mod escaping;
#[cfg(test)]
mod logging;
#[cfg(test)]
mod memory;
#[cfg(test)]
mod monitoring;
#[cfg(test)]
mod output;
#[cfg(test)]
mod readiness;
#[cfg(test)]
mod repeats;
#[cfg(test)]
#[cfg(test)]
mod usage;
#[cfg(test)]
mod version_check;
#[cfg(test)]
mod without_cluster;
#[cfg(test)]
mod written_kubeconfig;

//! Tests of the wire protocol: round trips, golden bytes and malformed input.

#[cfg(test)]
mod framing;
#[cfg(test)]
mod generated;
#[cfg(test)]
mod golden;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod kinds;
#[cfg(test)]
mod meaning;
#[cfg(test)]
mod metadata;
#[cfg(test)]
mod parts;
#[cfg(test)]
mod required;
#[cfg(test)]
mod round_trips;
#[cfg(test)]
mod samples;
#[cfg(test)]
#[path = "../../../fuzz/seeds.rs"]
mod seeds;
#[cfg(test)]
mod shared;

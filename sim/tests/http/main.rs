//! Tests of the simulated apiserver over real sockets. They use a byte-level client, because a regular one
//! would hide how hyper ends a truncated body.

#[cfg(test)]
mod client;
#[cfg(test)]
mod corpus;
#[cfg(test)]
mod fixture;
#[cfg(test)]
mod protocols;
#[cfg(test)]
mod reads;
#[cfg(test)]
mod streams;
#[cfg(test)]
mod writes;

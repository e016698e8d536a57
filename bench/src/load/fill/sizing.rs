//! Calibrates the size to send so that an object has the requested size when read back. The server adds
//! defaults and managed fields in proportion to size: kube-apiserver turns a 7 KB pod into 11.7 KB. Two probe
//! pods are therefore created, read and deleted first.

use super::{FillSettings, fault, key, make};
use crate::load::client::{Ask, Client};
use crate::load::collection::Kind;
use crate::load::run::RunError;

/// Sizes of the probe pods. Both exceed an unpadded pod.
const TRIED: [usize; 2] = [5_000, 20_000];
/// Base index of the probe pods, beyond those of any fill.
const PROBE: usize = 1 << 30;

/// The size to send. Only pods need calibration; other kinds are padded with one string, to which the server
/// adds almost nothing.
pub(super) async fn sent(client: &Client, settings: FillSettings) -> Result<usize, RunError> {
    if settings.kind != Kind::Pods || settings.count == 0 {
        return Ok(settings.size);
    }
    let [small, large] = TRIED;
    let (of_small, of_large) = (probe(client, settings, small).await?, probe(client, settings, large).await?);
    let growth = (of_large - of_small) / (large - small) as f64;
    Ok((small as f64 + (settings.size as f64 - of_small) / growth.max(1.0)) as usize)
}

/// The size read back for a pod sent with `size` bytes.
async fn probe(client: &Client, settings: FillSettings, size: usize) -> Result<f64, RunError> {
    let (settings, number) = (FillSettings { size, namespaces: 1, ..settings }, PROBE + size);
    make(client, settings, number).await?;
    let path = settings.kind.object(&key(settings, number));
    let read = client.fetch(&Ask::get(path.clone())).await.map_err(|source| fault("read a pod", source))?;
    // No kubelet will confirm a graceful termination.
    let deletion = Ask::delete(format!("{path}?gracePeriodSeconds=0"));
    client.fetch(&deletion).await.map_err(|source| fault("delete a pod", source))?;
    Ok(read.len() as f64)
}

//! Calibrates the size to send so that an object has the requested size when read back. The server adds
//! defaults and managed fields in proportion to size: kube-apiserver turns a 7 KB pod into 11.7 KB. Two probe
//! pods are therefore created, read and deleted first.

use super::{FillSettings, create_object, key, request_error};
use crate::client::{ApiRequest, LoadClient};
use crate::collection::ResourceKind;
use crate::run::RunError;

/// Sizes of the probe pods. Both exceed an unpadded pod.
const PROBE_SIZES: [usize; 2] = [5_000, 20_000];
/// Base index of the probe pods, beyond those of any fill.
const PROBE_BASE_INDEX: usize = 1 << 30;

/// The size to send. Only pods need calibration; other kinds are padded with one string, to which the server
/// adds almost nothing.
pub(super) async fn size_to_send(client: &LoadClient, settings: FillSettings) -> Result<usize, RunError> {
    if settings.kind != ResourceKind::Pods || settings.count == 0 {
        return Ok(settings.size);
    }
    let [small, large] = PROBE_SIZES;
    let small_stored = probe(client, settings, small).await?;
    let large_stored = probe(client, settings, large).await?;
    let growth = (large_stored - small_stored) / (large - small) as f64;
    Ok((small as f64 + (settings.size as f64 - small_stored) / growth.max(1.0)) as usize)
}

/// The size read back for a pod sent with `size` bytes.
async fn probe(client: &LoadClient, settings: FillSettings, size: usize) -> Result<f64, RunError> {
    let settings = FillSettings { size, namespaces: 1, ..settings };
    let number = PROBE_BASE_INDEX + size;
    create_object(client, settings, number).await?;
    let path = settings.kind.object(&key(settings, number));
    let read = client
        .fetch(&ApiRequest::get(path.clone()))
        .await
        .map_err(|source| request_error("read a pod", source))?;
    // No kubelet will confirm a graceful termination.
    let deletion = ApiRequest::delete(format!("{path}?gracePeriodSeconds=0"));
    client.fetch(&deletion).await.map_err(|source| request_error("delete a pod", source))?;
    Ok(read.len() as f64)
}

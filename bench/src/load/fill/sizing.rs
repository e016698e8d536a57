//! How large an object is sent for it to have the wanted size when it is read. A server adds defaults and managed fields, the
//! more the larger it is: kube-apiserver makes 11.7 KB of a pod of 7. So two are made, read and deleted first.

use super::{FillSettings, fault, key, make};
use crate::load::client::{Ask, Client};
use crate::load::collection::Kind;
use crate::load::run::RunError;

/// The sizes that are tried. Both are above what a pod has without padding.
const TRIED: [usize; 2] = [5_000, 20_000];
/// The number of the first probe, beyond those of any fill.
const PROBE: usize = 1 << 30;

/// The size to send. Other kinds than pods are padded with one string, to which a server adds next to nothing.
pub(super) async fn sent(client: &Client, settings: FillSettings) -> Result<usize, RunError> {
    if settings.kind != Kind::Pods || settings.count == 0 {
        return Ok(settings.size);
    }
    let [small, large] = TRIED;
    let (of_small, of_large) = (probe(client, settings, small).await?, probe(client, settings, large).await?);
    let growth = (of_large - of_small) / (large - small) as f64;
    Ok((small as f64 + (settings.size as f64 - of_small) / growth.max(1.0)) as usize)
}

/// The bytes that are read of a pod that was sent with so many.
async fn probe(client: &Client, settings: FillSettings, size: usize) -> Result<f64, RunError> {
    let (settings, number) = (FillSettings { size, namespaces: 1, ..settings }, PROBE + size);
    make(client, settings, number).await?;
    let path = settings.kind.object(&key(settings, number));
    let read = client.fetch(&Ask::get(path.clone())).await.map_err(|source| fault("read a pod", source))?;
    // No kubelet will say that it has stopped.
    let deletion = Ask::delete(format!("{path}?gracePeriodSeconds=0"));
    client.fetch(&deletion).await.map_err(|source| fault("delete a pod", source))?;
    Ok(read.len() as f64)
}

//! Tests that both ends of a peer connection check the CA's own certificate.

use rcgen::{CertifiedIssuer, KeyPair, date_time_ymd};
use weir_daemon::tls::{ca_params, leaf_params};

use super::*;
use crate::DialError;

#[tokio::test]
async fn an_expired_ca_is_trusted_by_neither_end() {
    let mut params = ca_params("peers");
    let valid = CertifiedIssuer::self_signed(params.clone(), KeyPair::generate().unwrap()).unwrap();
    params.not_after = date_time_ymd(2020, 1, 1);
    let expired = params.self_signed(valid.key()).unwrap().pem();
    let end = |ca_pem: &str, names: &[&str]| {
        let key = KeyPair::generate().unwrap();
        let certificate_pem = leaf_params(names, Vec::new()).unwrap().signed_by(&key, &valid).unwrap().pem();
        let identity = PeerIdentity { certificate_pem, key_pem: key.serialize_pem() };
        PeerTls::from_files(TempDirectory::new().write_files(ca_pem, &identity)).unwrap()
    };
    let connect = async |dialers_ca: &str, nodes_ca: &str| {
        let node = Node::start(Some(end(nodes_ca, &["shard.weir.internal", "0-of-1.shard.weir.internal"])));
        dialer(end(dialers_ca, &["proxy.weir.internal"])).connect(&node.address()).await.err()
    };
    let failure = connect(&valid.pem(), &valid.pem()).await;
    assert!(failure.is_none(), "{failure:?}");
    let failure = connect(&expired, &valid.pem()).await;
    assert!(matches!(failure, Some(DialError::Handshake { .. })), "{failure:?}");
    let failure = connect(&valid.pem(), &expired).await;
    assert!(matches!(failure, Some(DialError::Refused { .. })), "{failure:?}");
}

//! Emulates `kube-apiserver`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

use anyhow::Context as _;
use microcluster_apiserver::{ApiServer, TestServer, Verdict};

use super::flags::Flags;
use crate::cli::terminal::output::note;
use crate::cli::terminal::secret_file::read_pem;

/// The flags that `envtest` always gives, and that this server does not need.
const NEEDLESS: [&str; 9] = [
    "advertise-address",
    "allow-privileged",
    "etcd-servers",
    "insecure-bind-address",
    "insecure-port",
    "service-account-issuer",
    "service-account-key-file",
    "service-account-signing-key-file",
    "service-cluster-ip-range",
];

pub(super) async fn serve(mut flags: Flags, has_controllers: bool) -> anyhow::Result<()> {
    let ended = super::ended()?;
    let ip = flags.take("bind-address").map_or(Ok(IpAddr::from(Ipv4Addr::LOCALHOST)), |ip| ip.parse());
    let ip = ip.context("--bind-address must be an IP address")?;
    let port = flags.take("secure-port").and_then(|port| port.parse::<u16>().ok());
    let port = port.context("--secure-port must be a port number")?;
    let dir = PathBuf::from(flags.take("cert-dir").context("--cert-dir is missing")?);
    let certificate = flags.take("tls-cert-file").map_or_else(|| dir.join("apiserver.crt"), PathBuf::from);
    let key = flags.take("tls-private-key-file").map_or_else(|| dir.join("apiserver.key"), PathBuf::from);

    let mut server = TestServer::builder().controllers(has_controllers).listen((ip, port).into()).within(&dir);
    server = server.certificate(read_pem(&certificate)?, read_pem(&key)?);
    if let Some(authorities) = flags.take("client-ca-file") {
        server = server.client_authorities(read_pem(authorities.as_ref())?);
    }
    if flags.take("authorization-mode").is_some_and(|modes| modes.split(',').any(|mode| mode == "AlwaysAllow")) {
        server = server.api(ApiServer::new().authorize(|_| async { Ok(Verdict::Allow) }));
    }
    for plugin in flags.take_list("disable-admission-plugins") {
        server = server.without_admission_plugin(plugin);
    }
    for name in flags.names().filter(|name| !NEEDLESS.contains(name)) {
        note(&format!("Warning: --{name} has no effect on the `microctl envtest` server"));
    }
    let server = server.start().await?;
    ended.await;
    server.stop().await;
    Ok(())
}

//! A worker outside the cluster, which reports its presence with heartbeats.

use std::path::Path;
use std::time::Duration;

use microcluster::axum::http::Method;
use microcluster::client::{Invitation, Worker, WorkerError};
use microcluster::{Access, Builder, Caller, Endpoint, Error, Resources, Response, Server, State, action};
use tokio::time::sleep;

/// The name comes from the certificate, so no worker can report for another.
async fn heartbeat(state: State, caller: Caller) -> Result<Response, Error> {
    let Caller::User(user) = caller else { return Err(Error::forbidden("only workers send heartbeats")) };
    state.presence("workers").beat(user.full_name(), Duration::from_secs(10)).await?;
    Ok(Response::empty())
}

pub fn application(builder: Builder) -> Builder {
    let endpoint = Endpoint::new("heartbeat").post(action(heartbeat).access(Access::group("workers")));
    builder.presence("workers").server("workers", Server::core_api().resources(Resources::at("1.0").endpoint(endpoint)))
}

/// Runs on the worker, until its access has expired or is revoked.
pub async fn work(dir: &Path, invitation: &Invitation) -> Result<(), WorkerError> {
    let worker = Worker::open(dir, invitation).await?;
    let refresh = async {
        loop {
            match worker.refresh().await {
                Err(WorkerError::Cluster(error)) if error.code() == Some(403) => break error,
                Err(error) => eprintln!("cannot refresh: {error}"),
                Ok(()) => {}
            }
            sleep(Duration::from_secs(10)).await;
        }
    };
    let heartbeats = async {
        loop {
            let client = worker.client().await.timeout(Duration::from_secs(3));
            if let Err(error) = client.query::<()>(Method::POST, "/1.0/heartbeat", ()).await {
                eprintln!("cannot send a heartbeat: {error}");
            }
            sleep(Duration::from_secs(2)).await;
        }
    };
    tokio::select! {
        rejection = refresh => Err(rejection.into()),
        () = heartbeats => Ok(()),
    }
}

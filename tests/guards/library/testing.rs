//! The example of the manual's page `testing`.

use ringkeeper::testing::TestServer;
use zookeeper_client::{Acls, Client, CreateMode};

#[tokio::test]
async fn an_expired_session_loses_its_ephemeral_znode() -> Result<(), Box<dyn std::error::Error>> {
    let server = TestServer::start()?;
    let worker = Client::connect(&server.connect_string()).await?;
    worker.create("/worker", b"", &CreateMode::Ephemeral.with_acls(Acls::anyone_all())).await?;
    server.expire_session(worker.session_id().0)?;
    let other = Client::connect(&server.connect_string()).await?;
    assert_eq!(other.check_stat("/worker").await?, None);
    Ok(())
}

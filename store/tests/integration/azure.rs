//! Tests against Azurite (`tests/servers/azurite`).

use bytes::Bytes;
use coffer_proto::v1::StorageSpec;
use coffer_stdx::{ErrorKind, Result, testing};
use coffer_store::suite::Suite;
use coffer_store::suite::wire::{Harm, Way, Wire};
use coffer_store::{Budget, ByteStream, LocalAccess, PutOptions, Store, from_bytes, open_with_budget, read_all};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use std::sync::Arc;
use tokio::sync::Barrier;

const BLOCK: usize = 8 << 20;

fn variable(name: &str) -> String {
    testing::server_variable(&format!("COFFER_TEST_AZURE_{name}")).unwrap_or_default()
}

/// A new prefix in the test container.
struct Place {
    endpoint: String,
    location: String,
    budget: Budget,
}

impl Place {
    fn new(test: &str) -> Option<Place> {
        let endpoint = testing::server("COFFER_TEST_AZURE", &format!("azure::{test}"))?;
        let location = format!("s3://{}/{}", variable("CONTAINER"), uuid::Uuid::new_v4());
        Some(Place { endpoint, location, budget: Budget::new(64 << 20) })
    }

    fn open_with(&self, credential: &str, value: &str) -> Result<Arc<dyn Store>> {
        let properties = [("provider", "AZURE"), ("s3.endpoint", &self.endpoint), (credential, value)];
        let properties = properties.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let spec = StorageSpec { location: self.location.clone(), properties, ..StorageSpec::default() };
        open_with_budget(&spec, &LocalAccess::default(), &self.budget)
    }

    fn open(&self) -> Result<Arc<dyn Store>> {
        self.open_with("s3.secret_key", &variable("KEY"))
    }

    /// Routes the stores that are opened from now on through a proxy.
    async fn wire(&mut self) -> Result<Arc<Wire>> {
        let address = self.endpoint.split('/').nth(2).unwrap_or_default();
        let wire = Wire::to(address).await?;
        self.endpoint = self.endpoint.replace(address, wire.address());
        Ok(Arc::new(wire))
    }
}

/// A body that awaits `end` after its last byte.
fn ending_with(bytes: Vec<u8>, end: impl Future<Output = ()> + Send + 'static) -> ByteStream {
    from_bytes(bytes).chain(end.map(|()| Ok(Bytes::new())).into_stream()).boxed()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_holds_with_an_account_key() -> Result<()> {
    let Some(place) = Place::new("the_contract_holds_with_an_account_key") else { return Ok(()) };
    Suite::new(place.open()?, "suite").denied(place.open_with("s3.secret_key", "d3Jvbmc=")?, true).run().await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_contract_holds_on_a_bad_network() -> Result<()> {
    let Some(mut place) = Place::new("the_contract_holds_on_a_bad_network") else { return Ok(()) };
    let wire = place.wire().await?;
    Suite::new(place.open()?, "suite").only("put_and_get").wire(wire, false).http().run().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sas_token_grants_its_permissions() -> Result<()> {
    let Some(place) = Place::new("a_sas_token_grants_its_permissions") else { return Ok(()) };
    let open = |token| place.open_with("azure.blob.sas_token", &variable(token));
    Suite::new(open("SAS")?, "suite").only("odd_names").run().await?;
    Suite::new(open("SAS")?, "suite").only("create_new").denied(open("READ_SAS")?, false).run().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_container_is_not_an_empty_one() -> Result<()> {
    let Some(place) = Place::new("a_missing_container_is_not_an_empty_one") else { return Ok(()) };
    let store = Place { location: "s3://missing".to_owned(), ..place }.open()?;
    for error in [
        store.stat("a").await.unwrap_err(),
        read_all(&*store, "a", 1).await.unwrap_err(),
        store.put("a", from_bytes("x"), PutOptions::default()).await.unwrap_err(),
        store.delete("a", false).await.unwrap_err(),
        async { store.list("").await?.try_next().await }.await.unwrap_err(),
    ] {
        assert!(error.kind() == ErrorKind::Invalid && error.message().contains("container does not exist"), "{error}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_block_uploads_do_not_mix_and_only_one_creates() -> Result<()> {
    let Some(place) = Place::new("racing_block_uploads_do_not_mix_and_only_one_creates") else { return Ok(()) };
    let store = place.open()?;
    for (create_new, loser) in [(true, ErrorKind::AlreadyExists), (false, ErrorKind::Unavailable)] {
        let barrier = Arc::new(Barrier::new(3));
        let puts = (0..3).map(|writer| {
            let barrier = Arc::clone(&barrier);
            let body = ending_with(vec![writer; BLOCK + 1], async move { barrier.wait().map(drop).await });
            store.put("a", body, PutOptions { create_new, length_hint: None })
        });
        let outcomes = futures::future::join_all(puts).await;
        let stored = read_all(&*store, "a", u64::MAX).await?;
        assert!(stored == vec![stored[0]; BLOCK + 1] && outcomes[usize::from(stored[0])].is_ok(), "{outcomes:?}");
        assert!(
            outcomes.iter().filter_map(|put| put.as_ref().err()).all(|error| error.kind() == loser),
            "{outcomes:?}"
        );
        assert!(!create_new || outcomes.iter().flatten().count() == 1, "{outcomes:?}");
    }
    store.delete("a", false).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_commit_whose_response_is_lost_succeeds() -> Result<()> {
    let Some(mut place) = Place::new("a_commit_whose_response_is_lost_succeeds") else { return Ok(()) };
    // With memory for one block, it is stored before the body ends, so the next response is the commit's.
    place.budget = Budget::new(BLOCK as u64);
    let wire = place.wire().await?;
    let store = place.open()?;
    for (length, create_new) in [(5, true), (BLOCK, true), (BLOCK, false)] {
        let armed = Arc::clone(&wire);
        let body = ending_with(vec![7; length], async move { armed.arm(Way::Down, 0, Harm::Cut) });
        store.put("a", body, PutOptions { create_new, length_hint: None }).await?;
        assert!(wire.has_harmed() && read_all(&*store, "a", u64::MAX).await? == vec![7; length]);
        store.delete("a", false).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_put_waits_for_memory_and_returns_it() -> Result<()> {
    let Some(place) = Place::new("a_put_waits_for_memory_and_returns_it") else { return Ok(()) };
    let (store, taken) = (place.open()?, place.budget.take(u64::MAX).await);
    let (reading, mut is_read) = tokio::sync::oneshot::channel();
    let body = stream::once(async {
        reading.send(()).unwrap();
        Ok(Bytes::from(vec![1; 2 * BLOCK]))
    });
    let mut put = store.put("a", body.boxed(), PutOptions::default());
    assert!((&mut put).now_or_never().is_none() && is_read.try_recv().is_err());
    drop(taken);
    assert_eq!((put.await?.bytes, place.budget.used()), (2 * BLOCK as u64, 0));
    store.delete("a", false).await
}

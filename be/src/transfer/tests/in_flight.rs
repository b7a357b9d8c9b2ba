//! How many packs are uploaded at a time, in which order, and with which kind of put.

use super::*;
use crate::tablet::testing::load;
use crate::transfer::limits::{FIRST_PACKS, PENDING_PACKS};
use arrow::array::{Int32Array, RecordBatch, StringArray};
use coffer_repo::Credential;
use coffer_store::digest::{self, BodyDigests, DigestKinds};
use coffer_store::memory::MemoryStore;
use coffer_store::{ByteStream, ChildStream, ObjectInfo, ObjectStream, PutOptions, from_bytes};
use futures::TryStreamExt;
use std::ops::Range;
use std::sync::Mutex;
use std::sync::atomic::AtomicUsize;
use tokio::sync::Barrier;

const KINDS: DigestKinds = DigestKinds { sha256: true, md5: false, crc32: false };

/// Holds buffered packs at a barrier, and fails the first unbuffered one.
#[derive(Debug)]
struct Observer {
    inner: MemoryStore,
    barrier: Barrier,
    pending: AtomicUsize,
    unbuffered: AtomicUsize,
    /// The sizes of the buffered packs, in the order in which they began.
    sizes: Mutex<Vec<Option<u64>>>,
}

impl Observer {
    fn new(together: usize) -> Arc<Observer> {
        let (inner, barrier) = (MemoryStore::new(), Barrier::new(together));
        Arc::new(Observer { inner, barrier, pending: 0.into(), unbuffered: 0.into(), sizes: Mutex::default() })
    }
}

#[async_trait::async_trait]
impl Store for Observer {
    async fn put(&self, path: &str, body: ByteStream, options: PutOptions) -> Result<ObjectInfo> {
        assert!(self.pending.fetch_add(1, Ordering::SeqCst) < PENDING_PACKS);
        if path.contains("/packs/") {
            self.sizes.lock().unwrap().push(options.length_hint);
        }
        tokio::task::yield_now().await;
        self.pending.fetch_sub(1, Ordering::SeqCst);
        let stored = self.inner.put(path, body, options).await;
        if options.create_new && path.contains("/packs/") {
            self.barrier.wait().await;
        }
        stored
    }

    async fn required_digests(&self) -> Result<Option<DigestKinds>> {
        Ok(Some(KINDS))
    }

    async fn put_unbuffered(
        &self,
        path: &str,
        body: ByteStream,
        digests: BodyDigests,
        options: PutOptions,
    ) -> Result<ObjectInfo> {
        if self.unbuffered.fetch_add(1, Ordering::SeqCst) == 0 {
            return Err(Error::unavailable("SlowDown"));
        }
        let bytes = body.try_collect::<Vec<_>>().await?.concat();
        assert_eq!(digest::compute(KINDS, bytes.len() as u64, from_bytes(bytes.clone())).await?, digests);
        self.inner.put(path, from_bytes(bytes), options).await
    }

    async fn get(&self, path: &str, range: Option<Range<u64>>) -> Result<ByteStream> {
        self.inner.get(path, range).await
    }

    async fn stat(&self, path: &str) -> Result<ObjectInfo> {
        self.inner.stat(path).await
    }

    async fn list(&self, prefix: &str) -> Result<ObjectStream> {
        self.inner.list(prefix).await
    }

    async fn children(&self, prefix: &str) -> Result<ChildStream> {
        self.inner.children(prefix).await
    }

    async fn delete(&self, path: &str, recursive: bool) -> Result<()> {
        self.inner.delete(path, recursive).await
    }

    async fn rename(&self, from: &str, to: &str) -> Result<()> {
        self.inner.rename(from, to).await
    }
}

/// Uploads `packs` packs of `rows`, of which `together` must be in flight at once. Returns the number of unbuffered puts.
async fn upload_packs(packs: usize, rows: &[RecordBatch], together: usize, credential: &Credential) -> usize {
    let (backend, tablets) = (Backend::new().await, (1..=packs as u64).collect::<Vec<_>>());
    tablets.iter().for_each(|tablet| load(&backend.ctx.store, *tablet, 2, &schema(), rows));
    let made = backend.make(&tablets.iter().map(|tablet| (*tablet, 2)).collect::<Vec<_>>()).await;
    let store = Observer::new(together);
    let (repository, _) = Repository::create_with(store.clone(), NAME, 1, credential).await.unwrap();
    let work = v1::UploadSnapshot { pack_target_bytes: 1, ..backend.upload_work(&tablets) };
    upload::upload(&backend.ctx, repository, work).await.unwrap();
    assert_eq!(backend.ctx.progress.get().bytes_done, made.bytes);
    store.unbuffered.load(Ordering::SeqCst)
}

#[tokio::test]
async fn more_packs_start_as_the_store_admits_them() {
    assert_eq!(upload_packs(FIRST_PACKS, &[batch(&[1])], FIRST_PACKS, &Credential::None).await, 0);
}

#[tokio::test]
async fn large_packs_are_sent_with_their_digests_and_retried_buffered() {
    let names = (0..90_000_i32).map(|id| blake3::hash(&id.to_le_bytes()).to_string());
    let (ids, names) = (Int32Array::from_iter_values(0..90_000), StringArray::from_iter_values(names));
    let rows = [RecordBatch::try_new(schema().arrow(), vec![Arc::new(ids), Arc::new(names)]).unwrap()];
    for credential in [Credential::None, Credential::passphrase("correct horse battery staple")] {
        assert_eq!(upload_packs(2, &rows, 1, &credential).await, 2);
    }
}

#[tokio::test]
async fn the_largest_pack_starts_first_but_last_under_a_rate_limit() {
    for (upload_bytes_per_second, turn) in [(0, 0), (1 << 30, 8)] {
        let (backend, tablets) = (Backend::new().await, Vec::from_iter(1..=9));
        for tablet in &tablets {
            let rows = Vec::from_iter(0..if *tablet == 5 { 1_000 } else { 1 });
            load(&backend.ctx.store, *tablet, 2, &schema(), &[batch(&rows)]);
        }
        backend.make(&tablets.iter().map(|tablet| (*tablet, 2)).collect::<Vec<_>>()).await;
        let store = Observer::new(1);
        let (repository, _) = Repository::create_with(store.clone(), NAME, 1, &Credential::None).await.unwrap();
        let mut work = v1::UploadSnapshot { pack_target_bytes: 1, ..backend.upload_work(&tablets) };
        work.storage.as_mut().unwrap().limit = Some(v1::RateLimit { upload_bytes_per_second, ..Default::default() });
        upload::upload(&backend.ctx, repository, work).await.unwrap();
        let sizes = store.sizes.lock().unwrap();
        assert_eq!(sizes.iter().position(|size| Some(size) == sizes.iter().max()), Some(turn), "{sizes:?}");
    }
}

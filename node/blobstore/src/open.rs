use super::{
    BlobStore, Budget, Error, Metrics,
    bucket::Base,
    budget,
    cloud::{self, Cloud},
    fs, s3,
};
use flotilla_base::{config, lifecycle::Lifecycle};
use flotilla_client::parallel::SpareMemory;
use std::{path::PathBuf, sync::Arc};

/// Opens the configured store. Upload buffers that do not fit into memory are written to `spill_dir`, a local directory.
/// A store on the volume of that directory leaves room for the metadata.
pub async fn open(
    config: &config::Storage,
    lifecycle: Lifecycle,
    metrics: Metrics,
    spill_dir: PathBuf,
    spare: SpareMemory,
) -> Result<Arc<dyn BlobStore>, Error> {
    match &config.driver {
        config::Driver::Filesystem(driver) => {
            let store = fs::Filesystem::open(driver.root_directory.clone(), lifecycle, metrics).await?;
            Ok(Arc::new(store.leaving_room_for(spill_dir)))
        }
        driver => connect(driver, lifecycle, metrics, spill_dir, spare),
    }
}

/// Like [`open`], but it neither touches the store nor creates its directory.
pub fn connect(
    driver: &config::Driver,
    lifecycle: Lifecycle,
    metrics: Metrics,
    spill_dir: PathBuf,
    spare: SpareMemory,
) -> Result<Arc<dyn BlobStore>, Error> {
    let budget = Budget::new(budget::MEMORY_DEFAULT, budget::SPILL_DEFAULT, spill_dir.clone(), spare, metrics.clone());
    Ok(match driver {
        config::Driver::Filesystem(driver) => {
            Arc::new(fs::Filesystem::at(&driver.root_directory, lifecycle, metrics)?.leaving_room_for(spill_dir))
        }
        config::Driver::S3(driver) => Arc::new(s3::S3::open(config::S3::clone(driver), budget, lifecycle, metrics)?),
        config::Driver::Azure(driver) => {
            let root = driver.root_directory.as_deref().unwrap_or_default();
            Arc::new(Cloud::azure(driver, Base::new(root, budget, lifecycle, metrics))?)
        }
        config::Driver::Gcs(driver) => {
            Arc::new(Cloud::gcs(driver, Base::new(&driver.root_directory, budget, lifecycle, metrics))?)
        }
    })
}

/// Fails if the key of a service account of Google is unusable. Sends no request.
pub fn check(config: &config::Storage) -> Result<(), Error> {
    check_driver(&config.driver)
}

/// The same for any driver.
pub fn check_driver(driver: &config::Driver) -> Result<(), Error> {
    let config::Driver::Gcs(driver) = driver else { return Ok(()) };
    cloud::gcs_client(driver).map(drop)
}

mod clusters;

use super::*;
use crate::auth::token::own::Settings;
use flotilla_metadata::{MetadataStore, local::LocalStore};

#[tokio::test]
async fn there_is_a_key_after_the_first_pass_and_another_one_a_day_later() {
    let metadata = Arc::new(LocalStore::new());
    let issuer = Arc::new(Issuer::new(metadata.clone(), Settings::new("c", "registry")));
    let (mut worker, stop) = (TokenKeys::new(issuer), CancellationToken::new());
    let keys = || metadata.view().unwrap().token_keys().unwrap().len();
    for (hours, done, expected) in [(0, 1, 1), (0, 0, 1), (23, 0, 1), (1, 1, 2), (24, 1, 3), (24, 1, 3), (24, 1, 3)] {
        metadata.advance(Duration::from_secs(hours * 3600)).unwrap();
        assert_eq!(worker.pass(&stop).await.unwrap(), Report { done, more: false });
        assert_eq!(keys(), expected);
    }
}

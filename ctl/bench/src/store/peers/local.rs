//! restic with a repository in a local directory.

use super::{Peer, PeerOptions, program, s3};
use coffer_stdx::Result;

pub(super) fn restic(place: &PeerOptions<'_>) -> Result<Peer> {
    Ok(Peer {
        name: "restic".to_owned(),
        program: program("restic", place)?,
        // restic requires a password. It need not be secret, because the data is generated.
        environment: vec![("RESTIC_PASSWORD".to_owned(), "measured".to_owned())],
        location: place.location.trim_start_matches("file://").trim_end_matches('/').to_owned(),
        prepare: Some(s3::restic_init),
        arguments: s3::restic,
    })
}

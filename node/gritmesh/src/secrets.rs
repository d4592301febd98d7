//! Loads the secrets of the cluster and the operator's token from the settings or from files.

use std::net::SocketAddr;

use gritmesh_runtime::admission::Secrets;
use gritmesh_transport::listens_on_loopback;

use crate::config::{REDACTED, SecretString, Settings, check_secrets, lines};
use crate::start_error::StartError;

/// Reads the secrets, one from each line.
pub(crate) fn read_secrets(settings: &Settings) -> Result<Vec<String>, StartError> {
    let mut secrets = Vec::new();
    for place in &settings.secret {
        let text = reveal("secret", place)?.unwrap_or_default();
        secrets.extend(lines(&text).map(str::to_owned));
    }
    if secrets.iter().any(|secret| secret == REDACTED) {
        return Err(StartError::SecretPlaceholder);
    }
    check_secrets(secrets.iter().map(String::as_str))?;
    Ok(secrets)
}

/// Reads the token. It must consist of characters that an HTTP header can contain.
pub(crate) fn read_token(settings: &Settings) -> Result<Option<String>, StartError> {
    let token = reveal("token", &settings.token)?;
    match token.as_ref().is_none_or(|token| token.bytes().all(|byte| byte.is_ascii_graphic())) {
        true => Ok(token),
        false => Err(StartError::Token),
    }
}

fn reveal(setting: &'static str, text: &SecretString) -> Result<Option<String>, StartError> {
    let place = || text.redacted().trim_start_matches('@').to_owned();
    text.reveal().map_err(|source| StartError::SecretFile { setting, place: place(), source })
}

/// Returns an error if other machines can reach the node and it has no secret.
pub(crate) fn require_secret(address: SocketAddr, has_secret: bool) -> Result<(), StartError> {
    match !has_secret && !listens_on_loopback(address) {
        true => Err(StartError::NoSecret { address }),
        false => Ok(()),
    }
}

/// Derives the cryptographic keys from the secrets. This is deliberately slow, so it runs on a blocking
/// thread.
pub(crate) async fn derive_keys(secrets: Vec<String>) -> Secrets {
    let make = move || Secrets::from_texts(secrets.iter().map(String::as_str));
    tokio::task::spawn_blocking(make)
        .await
        .expect("deriving keys does not panic, and the task is never aborted")
}

#[cfg(test)]
mod tests {
    use gritmesh_runtime::admission::SECRETS_MAX;

    use super::*;
    use crate::config::secret_lines;

    const OLD: &str = "the old secret of all";
    const NEW: &str = "the new secret of all";

    fn with(secret: Vec<SecretString>) -> Settings {
        Settings { secret, ..Settings::default() }
    }

    #[test]
    fn secrets_come_from_lines_of_texts_and_files() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("secrets");
        std::fs::write(&file, format!("{NEW}\r\n\n  {OLD}\n")).unwrap();
        let read = |text: &str| read_secrets(&with(secret_lines(text)));
        assert_eq!(read(&format!("@{}", file.display())).unwrap(), [NEW, OLD]);
        assert_eq!(read(&format!("{NEW}\n{OLD}")).unwrap(), [NEW, OLD]);
        assert_eq!(read("").unwrap(), [""; 0]);
        assert!(matches!(read("@no/such/file"), Err(StartError::SecretFile { .. })));
    }

    #[test]
    fn errors_about_short_or_too_many_secrets_do_not_show_them() {
        let said = read_secrets(&with(secret_lines("hunter2"))).unwrap_err().to_string();
        assert!(
            said.contains("7 characters") && said.contains("16 characters") && !said.contains("hunter2"),
            "{said}"
        );
        let many = with(vec![SecretString::new(NEW); SECRETS_MAX + 1]);
        assert!(matches!(read_secrets(&many), Err(StartError::Range(_))));
    }
}

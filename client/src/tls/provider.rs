//! The process-wide crypto provider of all TLS configurations.
//!
//! aws-lc-rs is not the default because it takes much longer to compile. rustls also cannot pick a provider when two
//! are enabled, which makes `ClientConfig::builder()` panic in applications that already use ring. Key generation, JWT
//! signatures and backup encryption do not use the provider.
//!
//! An external server whose own key is P-521 must offer TLS 1.3, because TLS 1.2 also needs that curve for the key
//! exchange.

use std::sync::{Arc, OnceLock};

use rustls::crypto::{CryptoProvider, ring};
use rustls::{ClientConfig, NamedGroup, version};

use super::{TlsError, ecdsa};

static PROVIDER: OnceLock<Arc<CryptoProvider>> = OnceLock::new();

/// The crypto provider for all TLS in clients and daemons: the one from [`install_crypto_provider`], or the default.
///
/// The default is ring, extended to verify ECDSA signatures with P-521 or SHA-512. It has no post-quantum key exchange.
#[must_use]
pub fn crypto_provider() -> Arc<CryptoProvider> {
    Arc::clone(PROVIDER.get_or_init(|| {
        // rustls deprecates this provider for its lack of post-quantum key exchange. `doc/security.md` names the limit.
        #[allow(deprecated)]
        let mut provider = ring::default_provider();
        provider.signature_verification_algorithms = ecdsa::extend(provider.signature_verification_algorithms);
        // A client sends a key for the first group, and X25519 needs much less CPU time than P-384.
        provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519);
        Arc::new(provider)
    }))
}

/// Selects the rustls provider for all TLS of this crate and of the SDK: listeners, connections between members,
/// clients, S3, OIDC issuers and webhooks. Call it at the start of `main`.
///
/// This is independent of [`CryptoProvider::install_default`], which any library can trigger implicitly. The provider
/// must support ECDSA with P-256, which the generated certificates use.
///
/// # Errors
/// Fails if a provider is already in use, or if this one does not support TLS 1.3.
pub fn install_crypto_provider(provider: CryptoProvider) -> Result<(), TlsError> {
    let provider = Arc::new(provider);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider));
    builder.with_protocol_versions(&[&version::TLS13]).map_err(TlsError::Rustls)?;
    PROVIDER.set(provider).map_err(|_| TlsError::ProviderInUse)
}

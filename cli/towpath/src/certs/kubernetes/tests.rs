//! Tests of which Secrets are filled, renewed and replaced, and when.

use std::path::Path;
use std::time::Instant;

use towpath_server::hash_token;
use towpath_transport::{Authority, ClientAuth, ParsedCertificate, PemFile, PemFiles, unix_seconds};
use yaml_serde::Value;

use super::access::{AccessError, AccessFile, SESSION_KEY};
use super::plan::{ACCESS_FILE, CERTIFICATE, DAY_SECONDS, Inputs, Purpose, SecretData, Secrets, TOKEN, plan};
use super::{KubernetesError, PROPAGATION_TIME, Pass, Progress};
use crate::certs::{CA, CA_KEY, CRL};

use Purpose::{Admin, Backup, Node, Worker};

const HOLDERS: [Purpose; 3] = [Node, Worker, Backup];

struct Release {
    secrets: Secrets,
    hosts: Vec<String>,
    access: Option<AccessFile>,
    now: u64,
}

impl Release {
    fn empty() -> Self {
        Self {
            secrets: Purpose::ALL.map(|purpose| (purpose, SecretData::new())).into(),
            hosts: vec!["*.towpath-nodes.default.svc".to_owned(), "0:0::1".to_owned()],
            access: Some(AccessFile::default()),
            now: unix_seconds(),
        }
    }

    fn installed() -> Self {
        let mut release = Self::empty();
        release.pass(false);
        release
    }

    fn plan(&self, is_settled: bool) -> Secrets {
        let inputs = Inputs {
            release: "towpath",
            hosts: &self.hosts,
            access: self.access.clone(),
            now: self.now,
            is_settled,
        };
        plan(self.secrets.clone(), &inputs).unwrap()
    }

    /// Applies a plan, checks that the next one would change nothing, and returns the Secrets from before.
    fn pass(&mut self, is_settled: bool) -> Secrets {
        let wanted = self.plan(is_settled);
        let before = std::mem::replace(&mut self.secrets, wanted);
        assert_eq!(self.plan(false), self.secrets, "a second pass changes nothing");
        before
    }

    fn data(&mut self, purpose: Purpose) -> &mut SecretData {
        self.secrets.get_mut(&purpose).unwrap()
    }

    fn certificate(&self, purpose: Purpose) -> ParsedCertificate {
        ParsedCertificate::all_from_pem(&self.secrets[&purpose][CERTIFICATE]).remove(0)
    }

    fn authorities(&self) -> Vec<ParsedCertificate> {
        ParsedCertificate::all_from_pem(&self.secrets[&Node][CA])
    }

    fn access_file(&self) -> Value {
        yaml_serde::from_str(&self.secrets[&Node][ACCESS_FILE]).unwrap()
    }

    /// Revokes a certificate in the CA's Secret, as `towpath certs revoke` would.
    fn revoke(&mut self, certificate: &str) {
        let folder = tempfile::tempdir().unwrap();
        let data = self.data(Purpose::Authority);
        let list = Authority::from_pem(&data[CA], &data[CA_KEY]).unwrap().revoke(
            &file(folder.path(), CRL, &data[CRL]),
            &file(folder.path(), CERTIFICATE, certificate),
        );
        data.insert(CRL.to_owned(), list.unwrap());
    }
}

fn file(folder: &Path, name: &str, text: &str) -> PemFile {
    std::fs::write(folder.join(name), text).unwrap();
    PemFile::new(name, folder.join(name))
}

/// Whether a process that mounts `verifier` accepts the certificate in `holder`.
fn accepts(verifier: &SecretData, holder: &SecretData) -> bool {
    let folder = tempfile::tempdir().unwrap();
    let files = PemFiles {
        certificate: Some(file(folder.path(), CERTIFICATE, &holder[CERTIFICATE])),
        key: None,
        authorities: Some(file(folder.path(), CA, &verifier[CA])),
        revocations: Some(file(folder.path(), CRL, &verifier[CRL])),
    };
    let tls = files.load(ClientAuth::Required).unwrap();
    tls.verify_own_certificate().is_ok()
}

/// Checks that pods can connect while some have the Secrets `before`, and others the Secrets `after`.
fn assert_compatible(before: &Secrets, after: &Secrets) {
    for (verifiers, holders) in [(before, after), (after, before), (after, after)] {
        for holder in HOLDERS {
            assert!(accepts(&verifiers[&Node], &holders[&holder]), "{holder:?}");
        }
        assert!(accepts(&verifiers[&Worker], &holders[&Node]));
    }
}

#[test]
fn first_pass_fills_every_secret_and_later_passes_keep_them() {
    let release = Release::installed();

    assert_compatible(&release.secrets, &release.secrets);
    assert_eq!(release.plan(true), release.secrets);
    assert_eq!(
        HOLDERS.map(|holder| release.certificate(holder).name),
        ["node:towpath", "worker:*", "user:towpath-backup"]
    );
    assert_eq!(
        release.access_file()["users"]["admin"]["token"],
        hash_token(&release.secrets[&Admin][TOKEN])
    );
}

#[test]
fn ca_key_and_token_are_each_in_one_secret() {
    let release = Release::installed();

    for (owner, key) in [(Purpose::Authority, CA_KEY), (Admin, TOKEN)] {
        let secret = &release.secrets[&owner][key];
        for (purpose, data) in &release.secrets {
            let has_it = data.values().any(|value| value.contains(secret));
            assert_eq!(has_it, *purpose == owner, "{key} in {purpose:?}");
        }
    }
}

#[test]
fn crash_after_any_write_keeps_what_was_written() {
    for written in 1..Purpose::ALL.len() {
        let mut release = Release::empty();
        let partial: Secrets = release.plan(false).into_iter().take(written).collect();
        release.secrets.extend(partial.clone());

        release.pass(false);

        assert_compatible(&release.secrets, &release.secrets);
        for (purpose, data) in &partial {
            assert_eq!(release.secrets[purpose], *data, "{written} writes");
        }
    }
}

#[test]
fn any_emptied_secret_is_repaired_without_breaking_connections() {
    for purpose in Purpose::ALL {
        let mut release = Release::installed();
        let mounted = release.secrets.clone();
        release.data(purpose).clear();

        release.pass(true);

        assert_compatible(&mounted, &release.secrets);
        assert_eq!(
            release.access_file()["users"]["admin"]["token"],
            hash_token(&release.secrets[&Admin][TOKEN])
        );
    }
}

#[test]
fn damaged_certificate_or_missing_key_is_replaced() {
    let mut release = Release::installed();
    let without_key = release.certificate(Node).pem;
    release.data(Node).insert(CERTIFICATE.to_owned(), without_key);
    release
        .data(Worker)
        .insert(CERTIFICATE.to_owned(), "?".to_owned());

    release.pass(false);

    assert_compatible(&release.secrets, &release.secrets);
}

#[test]
fn changed_hosts_reissue_only_the_nodes_certificate() {
    let mut release = Release::installed();
    release.hosts.push("connect.example.com".to_owned());

    let mut before = release.pass(false);

    assert_eq!(
        release.certificate(Node).hosts,
        ["*.towpath-nodes.default.svc", "::1", "connect.example.com"]
    );
    before.get_mut(&Node).unwrap().remove(CERTIFICATE);
    release.data(Node).remove(CERTIFICATE);
    assert_eq!(release.secrets, before);
}

#[test]
fn certificates_never_near_expiry_and_pods_stay_compatible_for_twenty_years() {
    let mut release = Release::installed();
    let mut issuers = vec![release.certificate(Node).issuer];

    for _ in 0..20 * 365 / 30 {
        release.now += 30 * DAY_SECONDS;
        let before = release.pass(true);
        if before != release.secrets {
            assert_compatible(&before, &release.secrets);
        }

        for certificate in HOLDERS.map(|holder| release.certificate(holder)) {
            assert!(certificate.expires > release.now + 120 * DAY_SECONDS);
            let mut authorities = release.authorities().into_iter();
            let issuer = authorities.find(|ca| ca.name == certificate.issuer).unwrap();
            assert!(certificate.expires <= issuer.expires);
        }
        issuers.push(release.certificate(Node).issuer);
    }

    issuers.dedup();
    assert_eq!(issuers.len(), 3);
}

#[test]
fn removed_ca_key_rotates_the_ca_in_steps_that_wait_for_the_pods() {
    let mut release = Release::installed();
    let original = release.secrets.clone();
    release.data(Purpose::Authority).remove(CA_KEY);

    for trusted in [2, 2, 1] {
        let before = release.pass(true);
        assert_ne!(before, release.secrets);
        assert_compatible(&before, &release.secrets);
        assert_eq!(release.authorities().len(), trusted);
    }

    assert!(!accepts(&release.secrets[&Node], &original[&Worker]));
    assert_ne!(release.secrets[&Node][SESSION_KEY], original[&Node][SESSION_KEY]);
    let only_authorities = SecretData::from([(CA.to_owned(), release.secrets[&Node][CA].clone())]);
    assert_eq!(release.secrets[&Purpose::Trust], only_authorities);
    assert_eq!(release.secrets[&Admin][TOKEN], original[&Admin][TOKEN]);
    assert_eq!(release.plan(true), release.secrets);
}

#[test]
fn expired_ca_is_replaced_at_once() {
    let mut release = Release::installed();
    release.now += 11 * 365 * DAY_SECONDS;

    release.pass(false);

    let [authority] = release.authorities().try_into().unwrap();
    assert!(authority.expires > release.now);
    assert_eq!(release.certificate(Node).issuer, authority.name);
}

#[test]
fn revoked_certificate_is_replaced_and_stays_revoked_when_the_list_is_lost() {
    let mut release = Release::installed();
    let revoked = release.secrets[&Worker].clone();
    release.revoke(&revoked[CERTIFICATE]);
    release.pass(false);

    release.data(Purpose::Authority).remove(CRL);
    release.pass(false);

    assert!(!accepts(&release.secrets[&Node], &revoked));
    assert_compatible(&release.secrets, &release.secrets);
}

#[test]
fn access_file_stays_while_its_inputs_are_missing_but_certificates_renew() {
    let without_access = |release: &mut Release| release.access = None;
    let without_token = |release: &mut Release| drop(release.secrets.remove(&Admin));
    for damage in [without_access, without_token] {
        let mut release = Release::installed();
        damage(&mut release);
        release.now += 300 * DAY_SECONDS;

        let before = release.pass(false);

        assert_eq!(release.secrets[&Node][ACCESS_FILE], before[&Node][ACCESS_FILE]);
        assert_ne!(release.secrets[&Node][CERTIFICATE], before[&Node][CERTIFICATE]);
    }
}

#[test]
fn users_entries_take_precedence_but_health_stays_open() {
    let own = "{open: [], sessions: {minutes: 5}, tenants: {a: {connectors: [a]}}, \
        users: {admin: {certificate: true, roles: [viewer]}, ann: {certificate: true, roles: [admin]}}}";

    let merged = AccessFile::parse(own).unwrap().complete("token");

    let expected = "{open: [health], sessions: {minutes: 5, key_file: session.key}, tenants: {a: {connectors: [a]}}, \
        users: {admin: {certificate: true, roles: [viewer]}, ann: {certificate: true, roles: [admin]}, \
        towpath-backup: {certificate: true, roles: [admin]}}}";
    assert_eq!(
        yaml_serde::from_str::<Value>(&merged).unwrap(),
        yaml_serde::from_str::<Value>(expected).unwrap()
    );
}

#[test]
fn bad_access_file_is_reported_without_its_values() {
    for (text, named) in [
        ("s3cret", "must be a map"),
        ("users: s3cret", "`users` is a map"),
        ("open: s3cret", "`open` is a list"),
        ("users: {a: s3cret, a: s3cret}", "duplicate key"),
        ("open: []\nusers: s3cret: x", "line 2"),
        ("users: {a: {password: s3cret, roles: []}}", "must be a hash"),
        (
            "users: {a: {certificate: true, roles: [admn]}}",
            "`admn` is not a role",
        ),
        ("sessions: {minutes: 0}", "`sessions.minutes` must be"),
        (
            "oidc: {issuer: i, audience: a, groups: {}, jwks_url: x}",
            "`oidc.jwks_url` must",
        ),
        ("tenants: {a: {connectors: []}}", "`tenants.a.connectors` needs"),
        ("oidc: {groups: {123456789012345678901: [admin]}}", "quote it"),
    ] {
        let error = AccessFile::parse(text).unwrap_err().to_string();
        assert!(error.contains(named) && !error.contains("s3cret"), "{error}");
    }
}

#[test]
fn access_file_may_name_files_that_only_the_nodes_have() {
    let text = "{password_file: absent, oidc: {issuer: 'https://idp.invalid', jwks_url: 'https://idp.invalid/keys', \
        ca_file: absent, groups: {}, sso: {client_id: 1, client_secret_file: absent, redirect_url: 'https://a.invalid/ui'}}}";

    AccessFile::parse(text).unwrap();
}

#[test]
fn names_that_look_like_numbers_or_booleans_stay_as_written() {
    for name in ["1.10", "1e3", "0x1F", "+4912345", "007", "True", "null"] {
        let text = format!(
            "\u{feff}users:\n  {name}: {{certificate: True, roles: [viewer]}}\ntenants: {{a: {{connectors: [{name}]}}}}"
        );

        let merged = AccessFile::parse(&text).unwrap().complete("token");

        let merged: Value = yaml_serde::from_str(&merged).unwrap();
        assert_eq!(merged["users"][name]["certificate"], true, "{name}");
        assert_eq!(merged["tenants"]["a"]["connectors"][0], name);
    }
}

#[test]
fn replaced_token_takes_effect_while_the_users_part_is_invalid() {
    for last_valid in ["", "users: {ann: {certificate: true, roles: [viewer]}}"] {
        let mut release = Release::empty();
        release.access = Some(AccessFile::parse(last_valid).unwrap());
        release.pass(false);
        let mut expected = release.access_file();
        release.access = None;
        release.data(Admin).remove(TOKEN);

        release.pass(false);

        expected["users"]["admin"]["token"] = hash_token(&release.secrets[&Admin][TOKEN]).into();
        assert_eq!(release.access_file(), expected);
    }
}

#[test]
fn ca_rotation_finishes_before_an_invalid_access_file_ends_the_process() {
    let mut release = Release::installed();
    let original = release.secrets.clone();
    release.access = None;
    release.data(Purpose::Authority).remove(CA_KEY);
    let mut now = Instant::now();
    let deadline = now + PROPAGATION_TIME * 4;
    let mut progress = Progress::new(now);

    loop {
        let before = release.pass(progress.is_settled(now));
        let pass = Pass {
            has_updated: before != release.secrets,
            access_error: Some(KubernetesError::Access("users".to_owned(), AccessError::Shape)),
        };
        let Ok(wait) = progress.record(Ok(pass), now) else {
            break;
        };
        now += wait;
        assert!(now < deadline, "the process never exits");
    }

    assert!(!accepts(&release.secrets[&Node], &original[&Worker]));
}

//! The errors for invalid requests. No error repeats a URL or a setting's value, which may contain a password.

use towpath_types::Chain;

use crate::glob::{MAX_GLOBS, MAX_LENGTH};
use crate::report::{Code, Finding};
use crate::shaping::{MAX_RULE_BYTES, RuleKind};

#[derive(Debug, thiserror::Error)]
pub(crate) enum RequestError {
    #[error(
        "NAME must start with a letter or digit, and have at most {0} ASCII letters, digits, `-` and `_`"
    )]
    Name(usize),
    #[error("the URL of `--from` cannot be used")]
    From(#[source] UrlError),
    #[error("the URL of `--to` cannot be used")]
    To(#[source] UrlError),
    #[error("`{0}` has an empty name; write globs such as 'public.*,sales.orders'")]
    Glob(Field),
    #[error("`{0}` needs a value of the form KEY=VALUE")]
    Setting(Field),
    #[error("`{0}` cannot be set, because it follows from NAME and the URLs")]
    Reserved(String, Field),
    #[error(
        "`{0}` must be 1, because a truncation or a reload must stay in order with all of a table's rows; with \
         `--topic-per-table`, `--tasks` writes different tables in parallel"
    )]
    Partitions(String, Field),
    #[error(
        "nothing was created: the target database is also read as the source, so it would be copied onto itself"
    )]
    OntoItself,
    #[error(
        "`copy.ordered` cannot be set; `--ordered` or `--topic-per-table` chooses the format of all connectors"
    )]
    OrderedSetting(Field),
    #[error("`{}` cannot be set in `{}`; use `{}`", .0.key(), .1, .0.field())]
    RuleSetting(RuleKind, Field),
    #[error(
        "`--to` can be repeated only with the ordered format; use `--ordered`, or create a pipeline for each target"
    )]
    SeveralTargets,
    #[error("`--to` names the same target twice; remove one")]
    RepeatedTarget,
    #[error("a copy to {0} needs `--ordered`")]
    OrderedTarget(String),
    #[error(
        "`--tasks` must be 1 in an ordered copy, because one task applies the transactions in order; to write in \
         parallel, add `--topic-per-table`, or divide the database into several pipelines with `--tables`"
    )]
    OrderedTasks,
    #[error("`--tasks` must be at least 1")]
    NoTasks,
    #[error("the pipeline needs a target; add `--to`")]
    NoTarget,
    #[error("`{0}` can be used only with `--ordered`")]
    NeedsOrdered(Field),
    #[error(
        "`{0}` needs the ordered format; omit `--topic-per-table` for a new pipeline, or first switch an existing one with \
         `kcctl patch pipeline NAME --ordered`"
    )]
    RulesNeedOrdered(Field),
    #[error("`{}` needs a value of the form {}", .0.field(), .0.form())]
    RuleForm(RuleKind),
    #[error("`{1}` names \"{0}\" twice; write one rule for it")]
    RepeatedRule(String, Field),
    #[error("`{0}` is too long; its values can have {MAX_RULE_BYTES} bytes in total")]
    LongRules(Field),
    #[error("`{0}` needs globs of the form TABLE.COLUMN, such as 'users.password_hash,*.api_key'")]
    ColumnForm(Field),
    #[error(
        "`--mask` needs `stars`, `none`, `truncate:N` or `hash:SALT` after `=`, where SALT has ASCII letters, digits, `-` and `_`"
    )]
    MaskForm,
    #[error("`--embed` needs an Elasticsearch or OpenSearch target; in a database, join the copied tables")]
    NoSearchTarget,
    #[error(
        "`{0}` is too long; use wildcards, and at most {MAX_GLOBS} globs with names of {MAX_LENGTH} characters"
    )]
    LongGlobs(Field),
    #[error("`{0}` has a name without a database, but the pipeline has no default one; write DATABASE.TABLE")]
    Unqualified(Field),
    #[error("no change was requested; use an option such as `--add-tables`, `--where` or `--ordered`")]
    NoChange,
    #[error(
        "tables cannot be added or removed together with a switch to `--ordered`; make one change after the other"
    )]
    TablesWithSwitch,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum UrlError {
    #[error(
        "it must start with `postgresql://`, `mysql://` or `mariadb://`, or for a target with `elasticsearch://`, \
         `opensearch://`, `elasticsearch+https://` or `opensearch+https://`{}",
        .0.iter().map(|example| format!(", or have the form `{example}`")).collect::<Vec<_>>().concat()
    )]
    Scheme(Vec<String>),
    #[error("it must have the form `{0}`")]
    Form(String),
    #[error("a search engine can only be the target")]
    NotASource,
    #[error(
        "it has `@` after the host; in a password or parameter, write `/` as `%2F`, `?` as `%3F` and `@` as `%40`"
    )]
    Delimiter,
    #[error(
        "it needs one host: a name, an IPv4 address, or an IPv6 address in brackets; for a Unix socket, add \
         `?host=DIRECTORY` for PostgreSQL, or `?socket=FILE` for MySQL and MariaDB"
    )]
    Host,
    #[error(
        "it has both a host and the parameter `host` or `socket`; remove one, as in `USER@/shop?host=/run/postgresql`"
    )]
    TwoHosts,
    #[error("its socket must be an absolute path, without `,`, brackets or a config provider reference")]
    Socket,
    #[error("its port is not a number from 1 to 65535")]
    Port,
    #[error("it has no user; write `USER@HOST` or `USER:PASSWORD@HOST`, or add the parameter `user`")]
    NoUser,
    #[error("it needs the name of a database after the host, as in `HOST/shop`")]
    NoDatabase,
    #[error(
        "the index prefix must start with a lower-case letter or digit, and can also have `.`, `-` and `_`"
    )]
    IndexPrefix,
    #[error("it has a `%` that does not start the encoding of UTF-8 text; write it as `%25`")]
    Encoding,
    #[error(
        "it has percent-encoded text of the form `${{…:…}}`, which workers would take for a config provider reference; \
         write a reference without encoding, and keep a password with such text in a provider"
    )]
    EncodedReference,
    #[error(
        "it has an unknown parameter{}; use {known}, and `--source-config` or `--sink-config` for other settings",
        .name.as_deref().map(|name| format!(" `{name}`")).unwrap_or_default()
    )]
    Parameter { name: Option<String>, known: String },
    #[error("`{0}` needs exactly one value")]
    Value(String),
    #[error(
        "`ssl-mode` must be `DISABLED`, `REQUIRED`, `VERIFY_CA`, `VERIFY_IDENTITY`, or for MySQL `PREFERRED`"
    )]
    TlsMode,
    #[error("`ssl-ca` needs a scheme with `+https`")]
    NeedsHttps,
    #[error(
        "an IAM login needs `auth=iam` and no password; for a password login, remove `auth` and the `aws-` parameters"
    )]
    Iam,
}

/// The name of a request's field. It is displayed as kcctl's option.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Field(pub(crate) &'static str);

impl std::fmt::Display for Field {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self.0 {
            "source_url" => f.write_str("--from"),
            "target_urls" => f.write_str("--to"),
            "casts" => f.write_str("--cast"),
            "conditions" => f.write_str("--where"),
            "target_schemas" => f.write_str("--target-schema"),
            "embeds" => f.write_str("--embed"),
            "masks" => f.write_str("--mask"),
            "remove_masks" => f.write_str("--remove-mask"),
            name => write!(f, "--{}", name.replace('_', "-")),
        }
    }
}

impl RequestError {
    fn field(&self) -> &'static str {
        match self {
            Self::Name(_) => "name",
            Self::From(_) => "source_url",
            Self::To(_) | Self::OntoItself | Self::SeveralTargets | Self::RepeatedTarget | Self::NoTarget => {
                "target_urls"
            }
            Self::OrderedTasks | Self::NoTasks => "tasks",
            Self::TablesWithSwitch | Self::OrderedTarget(_) => "ordered",
            Self::NoChange => "",
            Self::NoSearchTarget => "embeds",
            Self::MaskForm => "masks",
            Self::RuleForm(kind) => kind.field().0,
            Self::Glob(field)
            | Self::ColumnForm(field)
            | Self::RulesNeedOrdered(field)
            | Self::RepeatedRule(_, field)
            | Self::LongRules(field)
            | Self::Setting(field)
            | Self::Reserved(_, field)
            | Self::Partitions(_, field)
            | Self::OrderedSetting(field)
            | Self::RuleSetting(_, field)
            | Self::NeedsOrdered(field)
            | Self::LongGlobs(field)
            | Self::Unqualified(field) => field.0,
        }
    }
}

impl From<RequestError> for Finding {
    fn from(error: RequestError) -> Self {
        let finding = Self::general(Chain(&error).to_string())
            .with_code(Code::InvalidRequest)
            .with_key(error.field());
        if matches!(error, RequestError::OntoItself) {
            return finding
                .with_fix("name another database in `--to`, or for MySQL, `--tables` that do not match it");
        }
        finding
    }
}

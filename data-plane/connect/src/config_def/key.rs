//! The definition of a single configuration key.

use super::{UnsupportedKey, Validator};

/// The type of a key, which determines how its value is parsed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka's ConfigDef.Type")]
pub enum ConfigType {
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Class,
    Password,
}

impl ConfigType {
    /// The upper-case name used in REST API responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::Boolean => "BOOLEAN",
            Self::String => "STRING",
            Self::Int => "INT",
            Self::Short => "SHORT",
            Self::Long => "LONG",
            Self::Double => "DOUBLE",
            Self::List => "LIST",
            Self::Class => "CLASS",
            Self::Password => "PASSWORD",
        }
    }
}

/// How much a key matters to most users.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs, reason = "named as in Kafka's ConfigDef.Importance")]
pub enum Importance {
    High,
    Medium,
    Low,
}

impl Importance {
    /// The upper-case name used in REST API responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::High => "HIGH",
            Self::Medium => "MEDIUM",
            Self::Low => "LOW",
        }
    }
}

/// The suggested width of the key's input field in a UI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "named as in Kafka's ConfigDef.Width")]
pub enum Width {
    None,
    Short,
    Medium,
    Long,
}

impl Width {
    /// The upper-case name used in REST API responses.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "NONE",
            Self::Short => "SHORT",
            Self::Medium => "MEDIUM",
            Self::Long => "LONG",
        }
    }
}

/// The value used when a key is not set.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Default {
    /// There is no default: the key must be set.
    Required,
    /// The default is null.
    Null,
    /// The default is this text, parsed like a user-supplied value.
    Text(String),
}

/// The values that a UI suggests for a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recommend {
    /// No suggestions.
    Nothing,
    /// A fixed list of suggestions.
    Values(Vec<String>),
}

/// The definition of a configuration key. Create it with the constructor for its type, then chain setters.
#[derive(Clone, Debug)]
#[expect(
    missing_docs,
    reason = "each field is the attribute of the REST API of that name"
)]
pub struct ConfigKey {
    pub name: String,
    pub kind: ConfigType,
    pub default: Default,
    pub validator: Option<Validator>,
    pub importance: Importance,
    pub documentation: String,
    pub group: Option<String>,
    pub order_in_group: i32,
    pub width: Width,
    pub display_name: String,
    pub dependents: Vec<String>,
    pub recommend: Recommend,
    /// Whether the key is hidden from REST API responses, because only the connector sets it, for its tasks.
    pub internal: bool,
    /// The warning of a key that has no effect. See [`ConfigKey::without_effect`].
    pub ignored: Option<UnsupportedKey>,
}

macro_rules! constructors {
    ($($(#[$doc:meta])* $name:ident => $kind:ident;)*) => {
        $($(#[$doc])* pub fn $name(name: impl Into<String>) -> Self { Self::new(name, ConfigType::$kind) })*
    };
}

impl ConfigKey {
    /// Creates a required key of the given type, with medium importance, no group, no width, and its name as the
    /// display name.
    pub fn new(name: impl Into<String>, kind: ConfigType) -> Self {
        let name = name.into();
        Self {
            display_name: name.clone(),
            name,
            kind,
            default: Default::Required,
            validator: None,
            importance: Importance::Medium,
            documentation: String::new(),
            group: None,
            order_in_group: -1,
            width: Width::None,
            dependents: Vec::new(),
            recommend: Recommend::Nothing,
            internal: false,
            ignored: None,
        }
    }

    constructors! {
        /// A key that is `true` or `false`.
        boolean => Boolean;
        /// A string key. Whitespace around the value is trimmed.
        string => String;
        /// A 32-bit integer.
        int => Int;
        /// A 16-bit integer.
        short => Short;
        /// A 64-bit integer.
        long => Long;
        /// A floating-point number.
        double => Double;
        /// A comma-separated list.
        list => List;
        /// A plugin's class name or alias.
        class => Class;
        /// A secret.
        password => Password;
    }

    /// Sets the default value.
    pub fn default(mut self, text: impl Into<String>) -> Self {
        self.default = Default::Text(text.into());
        self
    }

    /// Makes null the default, so that the key is optional.
    pub fn default_null(mut self) -> Self {
        self.default = Default::Null;
        self
    }

    /// Sets the validator.
    pub fn valid(mut self, validator: Validator) -> Self {
        self.validator = Some(validator);
        self
    }

    /// Sets the importance.
    pub fn importance(mut self, importance: Importance) -> Self {
        self.importance = importance;
        self
    }

    /// Sets the importance to high.
    pub fn high(self) -> Self {
        self.importance(Importance::High)
    }

    /// Sets the importance to low.
    pub fn low(self) -> Self {
        self.importance(Importance::Low)
    }

    /// Sets the documentation text.
    pub fn doc(mut self, text: impl Into<String>) -> Self {
        self.documentation = text.into();
        self
    }

    /// Declares that the key has no effect. `reason` becomes both its documentation and the warning for a user who sets
    /// it. There is no warning for `equivalent_values`, which match what the plugin does anyway.
    pub fn without_effect(mut self, reason: &str, equivalent_values: &[&str]) -> Self {
        self.ignored = Some(UnsupportedKey::ignored(&self.name, reason).unless(equivalent_values));
        self.doc(format!("Has no effect: {reason}."))
    }

    /// Sets how a UI displays the key: its group, position in the group, field width and label.
    pub fn shown(mut self, group: &str, order_in_group: i32, width: Width, display_name: &str) -> Self {
        self.group = Some(group.to_owned());
        self.order_in_group = order_in_group;
        self.width = width;
        display_name.clone_into(&mut self.display_name);
        self
    }

    /// Sets the values that a UI suggests.
    pub fn recommended(mut self, values: Vec<String>) -> Self {
        self.recommend = Recommend::Values(values);
        self
    }

    /// Sets the keys that depend on this key.
    pub fn dependents(mut self, keys: &[&str]) -> Self {
        self.dependents = keys.iter().map(|&key| key.to_owned()).collect();
        self
    }

    /// Marks the key as internal: the connector sets it for its tasks, and users do not.
    pub fn internal(mut self) -> Self {
        self.internal = true;
        self
    }
}

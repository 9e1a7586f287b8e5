//! The cost model of functions, used with declared sizes for estimates and with actual sizes at run time.
//!
//! A call costs one unit. Functions that read strings or collections cost one unit per ten bytes or per element.
//!
//! Estimates never exceed those of Kubernetes, which charges nothing for `has`, `&&`, `||` and string length, and
//! assumes that the elements of computed values are empty. Where that underestimates, the [`Budget`](crate::Budget)
//! aborts the evaluation. Estimates are lower than in Kubernetes where it loses track of a size and assumes no limit,
//! as for `string(7)`.

use crate::types::{Type, TypeKind};

/// How the cost of a function grows with its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cost {
    /// It does not.
    Fixed,
    /// The function reads its first argument.
    Read,
    /// The function reads or copies its arguments, which estimates leave out.
    Scan,
    /// The function reads its first argument and builds a result of that size.
    Build,
    /// The function compares two values: the smaller one counts.
    Compare,
    /// The function compares the second argument with the start or the end of the first one.
    Affix,
    /// The function checks that the second argument has a format.
    Validate,
    /// The function compares two values, and spends units for what it reads.
    Equal,
    /// The function builds a text from both arguments.
    Join,
    /// The function searches the first argument for a pattern, the second one.
    Search,
    /// The function searches the first argument for a text, the second one.
    Find,
    /// The function builds a text from the elements of the first argument, with the second one between them.
    Texts,
    /// The function copies the elements of the first argument. What it does with them costs extra.
    Copy,
    /// The function compares each element of the first argument with a value, or with the next element.
    Elements,
    /// The function looks for the first argument among the elements of the second one, and spends units for each.
    Within,
    /// The function compares each element of the first argument with each of the second one, and spends units for each.
    Pairs,
}

/// The size of an argument, as [`Type::at_most`] counts it, and that of each of its elements.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Size {
    pub(crate) whole: u64,
    pub(crate) element: u64,
}

impl Size {
    /// The largest size that the type declares.
    pub(crate) fn declared(of: &Type) -> Self {
        let element = if let TypeKind::List(list) = &of.kind { size_of(&list.element) } else { 0 };
        Self { whole: size_of(of), element }
    }
}

/// The largest size of a value. Numbers and others have none.
pub(crate) fn size_of(of: &Type) -> u64 {
    let has_size =
        matches!(of.kind, TypeKind::String | TypeKind::Bytes | TypeKind::Dyn | TypeKind::List(_) | TypeKind::Map(_));
    if has_size { of.size_max } else { 0 }
}

impl Cost {
    /// The units that a call costs at most, for arguments of these sizes.
    pub(crate) fn estimate(self, first: Size, second: Size) -> u64 {
        let tenth = |size: u64| size.div_ceil(10);
        match self {
            Self::Fixed | Self::Scan => 1,
            Self::Read => tenth(first.whole),
            Self::Build => first.whole.div_ceil(5),
            Self::Compare | Self::Equal => tenth(first.whole.min(second.whole)),
            Self::Affix => tenth(second.whole),
            // As a search for a pattern of 128 bytes.
            Self::Validate => tenth(second.whole).saturating_mul(32),
            Self::Join => tenth(first.whole.saturating_add(second.whole)),
            // A pattern of 40 bytes costs ten times as much as reading the text.
            Self::Search => tenth(first.whole.saturating_add(1)).saturating_mul(second.whole.div_ceil(4)),
            Self::Find => tenth(first.whole).saturating_mul(tenth(second.whole)),
            Self::Texts => tenth(joined(first, second.whole)),
            Self::Copy => first.whole,
            Self::Elements => first.whole.saturating_mul(1 + tenth(first.element)),
            Self::Within => second.whole,
            Self::Pairs => first.whole.saturating_mul(second.whole).saturating_add(1),
        }
    }

    /// The units that a run spends before the call, beyond the one of each operation.
    pub(crate) fn spent(self, first: Size, second: Size) -> u64 {
        match self {
            Self::Fixed | Self::Validate | Self::Equal | Self::Within | Self::Pairs => 0,
            Self::Affix => Self::Compare.spent(first, second),
            Self::Scan => first.whole.saturating_add(second.whole) / 10,
            Self::Find => first.whole / 10,
            Self::Texts | Self::Elements => first.whole,
            _ => self.estimate(first, second).saturating_sub(1),
        }
    }
}

/// The size of a text that is made from the elements of a list.
pub(crate) fn joined(list: Size, separator: u64) -> u64 {
    let separators = list.whole.saturating_sub(1).saturating_mul(separator);
    list.whole.saturating_mul(list.element).saturating_add(separators)
}

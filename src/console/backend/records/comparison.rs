//! Compares a JSON value, a header or a key with the value of a search expression.

use std::cmp::Ordering;
use std::fmt;

use super::field;
use super::operand::{Operand, Order};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operator {
    Equal,
    NotEqual,
    Greater,
    AtLeast,
    Less,
    AtMost,
}

#[derive(Debug)]
pub struct Comparison {
    pub operator: Operator,
    /// Several only for `=` and `!=`, which then mean any and none of them.
    pub operands: Vec<Operand>,
}

#[derive(Clone, Copy, Debug, Default)]
pub struct Outcome {
    pub is_match: bool,
    /// Why the value cannot be compared. It may match all the same, by `!=`.
    pub refusal: Option<&'static str>,
}

impl Operator {
    pub fn is_equality(self) -> bool {
        matches!(self, Self::Equal | Self::NotEqual)
    }

    /// Returns whether `order` decides the comparison: against it for `!=`, and else for it.
    fn is_decided_by(self, order: Ordering) -> bool {
        match self {
            Self::Equal | Self::NotEqual => order.is_eq(),
            Self::Greater => order.is_gt(),
            Self::AtLeast => order.is_ge(),
            Self::Less => order.is_lt(),
            Self::AtMost => order.is_le(),
        }
    }
}

impl Comparison {
    /// Compares a JSON value. An array matches if any element does, and `!=` if none is equal.
    pub fn test_json(&self, value: &[u8]) -> Outcome {
        if !value.starts_with(b"[") || self.operands.iter().any(|it| it.is_written_as(value)) {
            return self.test([value], Operand::order_of_json);
        }
        let elements = field::elements(value).filter_map(field::value);
        self.test(elements, Operand::order_of_json)
    }

    /// Compares a value that has any of these spellings.
    pub fn test_text<'a>(&self, texts: impl IntoIterator<Item = &'a [u8]>) -> Outcome {
        self.test(texts, Operand::order_of_text)
    }

    fn test<'a>(
        &self,
        values: impl IntoIterator<Item = &'a [u8]>,
        order_of: fn(&Operand, &[u8]) -> Order,
    ) -> Outcome {
        let is_negated = self.operator == Operator::NotEqual;
        let (mut is_compared, mut refusal) = (false, None);
        for value in values {
            for operand in &self.operands {
                match order_of(operand, value) {
                    Ok(Some(order)) if self.operator.is_decided_by(order) => {
                        return Outcome {
                            is_match: !is_negated,
                            refusal: None,
                        };
                    }
                    Ok(_) => is_compared = true,
                    Err(why) => refusal = Some(why),
                }
            }
        }
        Outcome {
            is_match: is_negated,
            refusal: refusal.filter(|_| !is_compared),
        }
    }
}

/// Says how the comparison was understood.
impl fmt::Display for Comparison {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.operator {
            Operator::Equal => "is",
            Operator::NotEqual => "is not",
            Operator::Greater => "is greater than",
            Operator::AtLeast => "is at least",
            Operator::Less => "is less than",
            Operator::AtMost => "is at most",
        };
        let operands = Vec::from_iter(self.operands.iter().map(Operand::to_string));
        write!(out, "{verb} {}", operands.join(" or "))
    }
}

//! Tests GTID sets against a model that lists every transaction.

use std::collections::BTreeSet;

use proptest::prelude::*;

use super::*;

const A: &str = "24bc7850-2c16-11e6-a073-0242ac110002";
const B: &str = "f0000000-0000-0000-0000-00000000000f";

fn gtid((origin, number): (usize, u64)) -> Gtid {
    let (uuid, tag) = [(A, ""), (A, "tag:"), (B, "_1:")][origin];
    Gtid::parse(Flavor::MySql, &format!("{uuid}:{tag}{number}")).unwrap()
}

fn set<'a>(members: impl IntoIterator<Item = &'a (usize, u64)>) -> GtidSet {
    let mut set = GtidSet::empty(Flavor::MySql);
    members.into_iter().for_each(|member| set.add(&gtid(*member)));
    set
}

fn members() -> impl Strategy<Value = Vec<(usize, u64)>> {
    prop::collection::vec((0..3_usize, 1..14_u64), 0..40)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(150))]

    #[test]
    fn gtid_set_operations_match_a_reference_set(left in members(), right in members()) {
        let a = set(&left);
        let b = set(&right);
        let left: BTreeSet<_> = left.into_iter().collect();
        let right: BTreeSet<_> = right.into_iter().collect();
        prop_assert_eq!(a.union(&b), set(left.union(&right)));
        prop_assert_eq!(a.subtract(&b), set(left.difference(&right)));
        prop_assert_eq!(a.is_subset_of(&b), left.is_subset(&right));
        prop_assert!(a.is_subset_of(&a.union(&b)));
        for member in (0..3).flat_map(|origin| (1..15).map(move |number| (origin, number))) {
            prop_assert_eq!(a.contains(&gtid(member)), left.contains(&member));
        }
        prop_assert_eq!(GtidSet::parse(Flavor::MySql, &a.to_string()).unwrap(), a);
    }

    #[test]
    fn any_parsed_gtid_set_round_trips_through_text(text in "[-:,01239a_é ]{0,16}") {
        for (flavor, text) in [(Flavor::MySql, format!("{A}:{text}")), (Flavor::MariaDb, format!("1-{text}"))] {
            if let Ok(set) = GtidSet::parse(flavor, &text) {
                prop_assert_eq!(GtidSet::parse(flavor, &set.to_string()).unwrap(), set);
            }
        }
    }
}

#[test]
fn gtid_set_is_formatted_as_in_debezium() {
    let text = format!("{B}:9,\n{}:7:1-3:4:Tag:2-5", A.to_uppercase());
    let mut set = GtidSet::parse(Flavor::MySql, &text).unwrap();
    assert_eq!(set.to_string(), format!("{A}:1-4:7-7:tag:2-5,{B}:9-9"));
    set.retain_sources(&|source| source == B);
    assert_eq!(set.to_string(), format!("{B}:9-9"));
    assert_eq!(gtid((1, 5)).to_string(), format!("{A}:tag:5"));
    for invalid in ["0", "3-2", "1-18446744073709551615", "", "a-b"] {
        assert!(
            GtidSet::parse(Flavor::MySql, &format!("{A}:{invalid}")).is_err(),
            "{invalid}"
        );
    }
    assert!(Gtid::parse(Flavor::MySql, &format!("{A}:1-2")).is_err());
}

#[test]
fn mariadb_keeps_the_last_transaction_of_each_domain() {
    let parse = |text| GtidSet::parse(Flavor::MariaDb, text).unwrap();
    let one = |text| Gtid::parse(Flavor::MariaDb, text).unwrap();
    let mut set = parse("7-1-3,0-2-20,0-1-10");
    let other = parse("0-1-25,7-1-2");
    assert_eq!(set.to_string(), "0-2-20,7-1-3");
    assert!(set.contains(&one("0-1-19")) && !set.contains(&one("0-2-21")) && !set.contains(&one("1-1-1")));
    assert_eq!(set.union(&other), parse("0-1-25,7-1-3"));
    assert_eq!(set.subtract(&other), parse("7-1-3"));

    set.add(&one("0-3-4"));
    set.retain_sources(&|source| source == one("0-3-9").source());
    assert_eq!(set.to_string(), "0-3-4");
}

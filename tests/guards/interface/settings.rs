//! Settings in zoo.cfg and in JVMFLAGS, and the variables of the image.

use std::fs;

use ringkeeper_config::environment::VARIABLES;
use ringkeeper_config::environment::confluent_variables;
use ringkeeper_config::keys::{self, Class};

use super::support::scratch;
use super::{assert_kept, outcome, recorded, ringkeeper};

/// A name that a row stands for.
fn instance(name: &str) -> String {
    name.replace('*', "1")
}

#[test]
#[ignore = "exhaustive"]
fn check_config_knows_every_setting() {
    let folder = scratch("interface-settings");
    // A value that does not fit is an error that names the setting, which is known then.
    let is_known = |name: &str| {
        let value = keys::in_file(name).map_or("", |key| key.default);
        let file = folder.join("zoo.cfg");
        fs::write(&file, format!("clientPort=0\ndataDir={}\n{name}={value}\n", folder.display())).unwrap();
        let (code, said) = outcome(ringkeeper().arg("check-config").arg(file));
        matches!(code, Some(0 | 2)) && keys::in_file(name).is_some() && !said.contains("is not a known key")
    };
    assert!(!is_known("nonsense"));
    let names = recorded("settings").into_iter().map(|[name]| name);
    let broken: Vec<String> = names.filter(|name| !is_known(&instance(name))).collect();
    fs::remove_dir_all(folder).unwrap();
    assert_kept(&broken);
}

#[test]
fn every_setting_keeps_its_effect_and_its_name_in_jvmflags() {
    let mut broken = Vec::new();
    for [name, effect, flag] in recorded("settings") {
        let is_kept = keys::in_file(&instance(&name)).is_some_and(|key| match key.class {
            Class::Honoured(..) | Class::Ensemble(..) => true,
            Class::Refused(..) => effect == "refused",
            _ => effect != "honoured",
        });
        if !is_kept {
            broken.push(format!("{name}, {effect}"));
        }
        if flag.strip_prefix("-D").is_some_and(|property| keys::in_flags(&instance(property)).is_none()) {
            broken.push(flag);
        }
    }
    assert_kept(&broken);
}

#[test]
fn every_variable_of_the_image_sets_its_setting() {
    let sets = |name: &str, setting: &str| {
        VARIABLES.iter().any(|row| row.0 == setting && row.1.contains(&name))
            || confluent_variables().any(|row| row.0 == name && row.1 == setting)
    };
    let lacks = recorded("variables").into_iter().filter(|[name, setting]| !sets(name, setting));
    assert_kept(&lacks.map(|row| row.join(" for ")).collect::<Vec<_>>());
}

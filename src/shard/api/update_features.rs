//! UpdateFeatures 0-2 (KIP-584): sets feature levels (see `features`), either all or none.

use crate::api::calls::Proposer;
use crate::api::fields::WithError;
use crate::machine::Shard;
use crate::message::{Outcome, RequestContext};
use crate::view::BrokerView;
use thalweg_base::Quoted;
use thalweg_cluster::{Command, ConfigEdit, Edit};
use thalweg_wire::ErrorCode;
use thalweg_wire::messages::update_features_request::FeatureUpdateKey;
use thalweg_wire::messages::update_features_response::UpdatableFeatureResult;
use thalweg_wire::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

use super::error::ApiError;
use super::features::{FEATURES, features};

/// The first version with an `upgrade_type` field.
const UPGRADE_TYPE_SINCE: i16 = 1;
const UPGRADE: i8 = 1;

/// The last version whose response has a result for each feature. Without one, the Java client
/// before 4.0 reports that the update has failed.
const RESULTS_UNTIL: i16 = 1;

/// An UpdateFeatures request that waits for the controller.
#[derive(Debug)]
pub struct FeaturesCall {
    pub context: RequestContext,
    success: UpdateFeaturesResponse,
}

impl FeaturesCall {
    /// Builds the response from the controller's decision.
    pub fn decided(self, outcomes: &[Outcome]) -> UpdateFeaturesResponse {
        let refusal = outcomes.iter().find_map(|outcome| outcome.as_ref().err());
        match refusal.map(ApiError::from) {
            Some(error) if error.code != ErrorCode::None => UpdateFeaturesResponse::of_error(error),
            // Changing nothing is not an error.
            _ => self.success,
        }
    }
}

impl Shard {
    pub(super) fn update_features(
        &mut self,
        context: RequestContext,
        request: UpdateFeaturesRequest,
    ) {
        let version = context.to.version;
        let updates = request.feature_updates.iter();
        let mut success = UpdateFeaturesResponse::of_error(ApiError::NONE);
        if version <= RESULTS_UNTIL {
            let results = updates.clone().map(|update| {
                let result = UpdatableFeatureResult::default().with_error_message(None);
                result.with_feature(update.feature.clone())
            });
            success.results = results.collect();
        }
        let edits = updates.map(|update| feature_edit(&self.view(), update, version));
        match edits.collect::<Result<Vec<_>, _>>() {
            Err(why) => {
                let error = ApiError::new(ErrorCode::InvalidUpdateVersion, why);
                self.respond(context, &UpdateFeaturesResponse::of_error(error));
            }
            Ok(edits) if edits.is_empty() || request.validate_only => {
                self.respond(context, &success);
            }
            Ok(edits) => {
                let scope = FEATURES;
                let command = Command::EditBrokerConfig { scope, edits };
                let call = Box::new(FeaturesCall { context, success });
                self.propose(vec![command], Proposer::Features(call));
            }
        }
    }
}

fn feature_edit(
    view: &BrokerView<'_>,
    update: &FeatureUpdateKey,
    version: i16,
) -> Result<ConfigEdit, String> {
    let (name, level) = (&update.feature, update.max_version_level);
    let refused = |why: String| {
        let name = Quoted(name);
        Err(format!(
            "cannot update feature {name} to version {level}: {why}"
        ))
    };
    let mut features = features(view).into_iter();
    let Some((feature, present)) = features.find(|(it, _)| it.name == name.as_str()) else {
        return refused("there is no such feature".to_owned());
    };
    let (min, max) = (feature.min, feature.max);
    if !(min..=max).contains(&level) {
        return refused(format!("this version has {min} to {max}"));
    }
    let may_downgrade = if version >= UPGRADE_TYPE_SINCE {
        update.upgrade_type != UPGRADE
    } else {
        update.allow_downgrade
    };
    if level < present && !may_downgrade {
        return refused(format!(
            "it is {present} now, and the request is no downgrade"
        ));
    }
    if level != present && !feature.may_change {
        return refused(format!("it is always {present}"));
    }
    Ok(ConfigEdit {
        name: feature.name.to_owned(),
        what: Edit::Set(level.to_string()),
    })
}

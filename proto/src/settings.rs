//! Conversions between the messages of the `Settings` service and their older counterparts in `Deploys`.

use std::collections::BTreeMap;

use crate::registry::v1::{
    GetServiceSettingsRequest, GetSettingsRequest, ListServiceSettingsRequest, ListServiceSettingsResponse,
    ListSettingsRequest, ListSettingsResponse, ServiceSettings, ServiceSettingsResponse,
    SetServiceSettingsRequest, SettingsEntry, SettingsResponse, TrafficShares, UpdateSettingsRequest,
};

impl From<BTreeMap<String, u32>> for TrafficShares {
    fn from(shares: BTreeMap<String, u32>) -> Self {
        Self { shares }
    }
}

impl From<ServiceSettings> for SettingsEntry {
    fn from(ServiceSettings { service, min_ready, traffic }: ServiceSettings) -> Self {
        Self { service, min_ready, traffic, ..Self::default() }
    }
}

/// Drops the settings that the older message lacks.
impl From<SettingsEntry> for ServiceSettings {
    fn from(SettingsEntry { service, min_ready, traffic, .. }: SettingsEntry) -> Self {
        Self { service, min_ready, traffic }
    }
}

impl From<GetServiceSettingsRequest> for GetSettingsRequest {
    fn from(GetServiceSettingsRequest { service }: GetServiceSettingsRequest) -> Self {
        Self { service }
    }
}

impl From<SetServiceSettingsRequest> for UpdateSettingsRequest {
    fn from(request: SetServiceSettingsRequest) -> Self {
        let SetServiceSettingsRequest { service, min_ready, traffic, clear_traffic, by, why } = request;
        Self { service, min_ready, traffic, clear_traffic, by, why, ..Self::default() }
    }
}

impl From<ListServiceSettingsRequest> for ListSettingsRequest {
    fn from(ListServiceSettingsRequest { after_revision, wait_ms }: ListServiceSettingsRequest) -> Self {
        Self { after_revision, wait_ms, ..Self::default() }
    }
}

impl From<ServiceSettingsResponse> for SettingsResponse {
    fn from(
        ServiceSettingsResponse { header, settings, settings_revision }: ServiceSettingsResponse,
    ) -> Self {
        Self { header, settings: settings.map(Into::into), settings_revision, ..Self::default() }
    }
}

impl From<SettingsResponse> for ServiceSettingsResponse {
    fn from(SettingsResponse { header, settings, settings_revision, .. }: SettingsResponse) -> Self {
        Self { header, settings: settings.map(Into::into), settings_revision }
    }
}

impl From<ListServiceSettingsResponse> for ListSettingsResponse {
    fn from(response: ListServiceSettingsResponse) -> Self {
        let ListServiceSettingsResponse { header, settings, settings_revision } = response;
        let settings = settings.into_iter().map(Into::into).collect();
        Self { header, settings, settings_revision, ..Self::default() }
    }
}

impl From<ListSettingsResponse> for ListServiceSettingsResponse {
    fn from(ListSettingsResponse { header, settings, settings_revision, .. }: ListSettingsResponse) -> Self {
        Self { header, settings: settings.into_iter().map(Into::into).collect(), settings_revision }
    }
}

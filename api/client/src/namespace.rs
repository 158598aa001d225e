//! Namespaces, their members and grants, and shared settings.

use quorate_model::{Member, Namespace, Role, SettingKind};
use quorate_wire::page::Page;
use quorate_wire::request::{
    CreateNamespaceRequest, GcRequest, GrantRequest, MemberRole, ScheduleSwitch, ShareRequest,
    UpdateNamespaceRequest, VaultPath, WorkerChoice,
};
use quorate_wire::view::{GcView, NamespaceView, OwnedObject, ShareView};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, Selection, segment};

fn path(namespace: &Namespace) -> String {
    format!("/v1/namespaces/{}", segment(namespace.as_str()))
}

fn member_path(namespace: &Namespace, member: &Member) -> String {
    format!("{}/members/{}", path(namespace), segment(member.as_str()))
}

impl Client {
    /// Selects the namespace that bare names refer to and that lists show.
    #[must_use]
    pub fn with_namespace(self, namespace: Namespace) -> Self {
        Self {
            endpoints: self.endpoints.selecting(Selection { namespace, lists_all: false }),
            ..self
        }
    }

    /// Makes lists show every namespace that the caller may read. Bare names refer to `default`.
    #[must_use]
    pub fn with_all_namespaces(self) -> Self {
        let all = Selection { lists_all: true, ..Selection::default() };
        Self { endpoints: self.endpoints.selecting(all), ..self }
    }

    /// Returns the namespace that bare names refer to.
    #[must_use]
    pub fn namespace(&self) -> &Namespace {
        &self.endpoints.selection.namespace
    }

    /// Lists the namespaces in which the caller has a role.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn namespaces(&self) -> Result<Vec<NamespaceView>, Error> {
        self.all(self.read("/v1/namespaces")).await
    }

    /// Gets a namespace.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn get_namespace(&self, name: &Namespace) -> Result<NamespaceView, Error> {
        self.view(self.read(path(name))).await
    }

    /// Lists the objects that keep a namespace from being deleted. Only a cluster admin can.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn namespace_objects(&self, name: &Namespace) -> Result<Vec<OwnedObject>, Error> {
        let page: Page<_> = self.view(self.read(format!("{}/objects", path(name)))).await?;
        Ok(page.items)
    }

    /// Frees the unused files of a namespace.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn gc_namespace(&self, name: &Namespace, with: &GcRequest) -> Result<GcView, Error> {
        self.view(Request::write(Method::POST, format!("{}/gc", path(name))).json(with)).await
    }

    /// Confines a namespace to its reserved workers, or ends that.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn confine_namespace(
        &self,
        name: &Namespace,
        reserved_only: bool,
    ) -> Result<(), Error> {
        let request = Request::write(Method::PUT, format!("{}/workers", path(name)));
        let request = request.json(&WorkerChoice { reserved_only });
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Sets the path in Vault below which the secrets of a namespace may read.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn set_vault_path(&self, name: &Namespace, to: Option<&str>) -> Result<(), Error> {
        let request = Request::write(Method::PUT, format!("{}/vault-path", path(name)));
        let request = request.json(&VaultPath { path: to.map(str::to_owned) });
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Creates a namespace.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_namespace(
        &self,
        name: &Namespace,
        with: &UpdateNamespaceRequest,
    ) -> Result<NamespaceView, Error> {
        let name = CreateNamespaceRequest { name: name.clone() };
        self.view(Request::write(Method::POST, "/v1/namespaces").fields(&name, with)).await
    }

    /// Changes the properties of a namespace.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn update_namespace(
        &self,
        name: &Namespace,
        to: &UpdateNamespaceRequest,
    ) -> Result<NamespaceView, Error> {
        self.view(Request::write(Method::PATCH, path(name)).json(to)).await
    }

    /// Turns the schedules and file triggers of a namespace on or off.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn switch_schedules(&self, name: &Namespace, enabled: bool) -> Result<(), Error> {
        let request = Request::write(Method::PUT, path(name) + "/schedules");
        let request = request.json(&ScheduleSwitch { enabled });
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Deletes an empty namespace, with its tokens and finished runs.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn delete_namespace(&self, name: &Namespace) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, path(name));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Adds a user or group to a namespace, or changes its role.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn set_namespace_member(
        &self,
        name: &Namespace,
        member: &Member,
        role: Role,
    ) -> Result<(), Error> {
        let request =
            Request::write(Method::PUT, member_path(name, member)).json(&MemberRole { role });
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Removes a user or group from a namespace.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn remove_namespace_member(
        &self,
        name: &Namespace,
        member: &Member,
    ) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, member_path(name, member));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Lets another namespace wait for or call workflows of `owner`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn grant_access(&self, owner: &Namespace, grant: &GrantRequest) -> Result<(), Error> {
        let request = Request::write(Method::POST, path(owner) + "/grants").json(grant);
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Revokes a grant of `owner`.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn revoke_access(
        &self,
        owner: &Namespace,
        grant: &GrantRequest,
    ) -> Result<(), Error> {
        let request = Request::write(Method::POST, path(owner) + "/grants/revoke").json(grant);
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Lists the settings that are shared by or with the selected namespace.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn shares(&self) -> Result<Vec<ShareView>, Error> {
        self.all(self.read("/v1/shares")).await
    }

    /// Replaces the namespaces that may use a setting.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn share(
        &self,
        kind: SettingKind,
        name: &str,
        with: &ShareRequest,
    ) -> Result<(), Error> {
        let path = format!("/v1/shares/{kind}/{}", segment(name));
        let request = Request::write(Method::PUT, path).json(with);
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }
}

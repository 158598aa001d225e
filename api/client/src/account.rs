//! Users and sign-in sessions.

use quorate_wire::request::{
    CreateSessionRequest, CreateUserRequest, DefaultAccess, SetPasswordRequest, UpdateUserRequest,
};
use quorate_wire::view::{NewSession, SessionView, SignInMethods, UserView};
use reqwest::Method;

use crate::Client;
use crate::error::Error;
use crate::request::{Request, segment};

impl Client {
    /// Lists the local users, sorted by name.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn users(&self) -> Result<Vec<UserView>, Error> {
        self.all(self.read("/v1/users")).await
    }

    /// Creates a local user.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_user(&self, user: &CreateUserRequest) -> Result<UserView, Error> {
        self.view(Request::write(Method::POST, "/v1/users").json(user)).await
    }

    /// Changes a user's permissions, which ends the user's sessions.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn update_user(&self, name: &str, to: &UpdateUserRequest) -> Result<UserView, Error> {
        let path = format!("/v1/users/{}", segment(name));
        self.view(Request::write(Method::PATCH, path).json(to)).await
    }

    /// Creates a local user who has roles only as a member of namespaces. `user.role` is ignored.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_user_without_role(
        &self,
        user: &CreateUserRequest,
    ) -> Result<UserView, Error> {
        let access = DefaultAccess { no_role: true };
        self.view(Request::write(Method::POST, "/v1/users").fields(user, &access)).await
    }

    /// Removes a user's role in the namespace `default`, which ends the user's sessions.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn remove_user_role(&self, name: &str) -> Result<UserView, Error> {
        let path = format!("/v1/users/{}", segment(name));
        self.view(Request::write(Method::PATCH, path).json(&DefaultAccess { no_role: true })).await
    }

    /// Changes a user's password, which ends the user's sessions.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn set_password(&self, name: &str, to: &SetPasswordRequest) -> Result<(), Error> {
        let path = format!("/v1/users/{}/password", segment(name));
        let request = Request::write(Method::PUT, path).json(to);
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Deletes a user and the user's sessions.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn delete_user(&self, name: &str) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, format!("/v1/users/{}", segment(name)));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }

    /// Gets the ways to sign in. Needs no token.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn sign_in_methods(&self) -> Result<SignInMethods, Error> {
        self.view(Request::get("/v1/auth/methods")).await
    }

    /// Signs in. Pass the session's token to [`Client::with_token`].
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn create_session(&self, login: &CreateSessionRequest) -> Result<NewSession, Error> {
        let request = Request::write(Method::POST, "/v1/sessions").json(login);
        // A provider accepts a code only once.
        self.view(if login.code.is_some() { request.once() } else { request }).await
    }

    /// Lists the caller's sessions, or all sessions if the caller is an admin.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn sessions(&self) -> Result<Vec<SessionView>, Error> {
        self.all(self.read("/v1/sessions")).await
    }

    /// Ends a session.
    ///
    /// # Errors
    ///
    /// See [`Error`].
    pub async fn revoke_session(&self, id: &str) -> Result<(), Error> {
        let request = Request::write(Method::DELETE, format!("/v1/sessions/{}", segment(id)));
        self.endpoints.bytes(request, self.deadline).await.map(drop)
    }
}

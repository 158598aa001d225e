//! Connections in the console.

use quorate_model::KeyId;

use crate::site::Site;

#[tokio::test]
async fn connection_is_created_edited_tested_and_deleted() {
    let site = Site::new();
    site.bare.has_secret_key(KeyId(1));
    let new = "expected=new&name=dw&url=jdbc:x://etl:hunter2@db/a;token%3Dhunter3&jars=/a%0D%0A/b";
    assert_eq!(site.submit_form("/connections", new).await.status, 303);
    assert_eq!(site.submit_form("/connections", new).await.status, 412);
    let edit = "url=jdbc:x://db/a;token%3D***&user=etl&password=&options=connect_timeout%3D5";
    assert_eq!(site.submit_form("/connections/dw", edit).await.status, 303);
    let moved = edit.replace("//db", "//other");
    assert_eq!(site.submit_form("/connections/dw", &moved).await.status, 422);
    for path in ["/connections", "/connections/dw"] {
        let page = site.page(path).await;
        assert!(page.contains("jdbc:x://db/a;token=***") && !page.contains("hunter"), "{page}");
    }
    let page = site.page("/connections/dw").await;
    assert!(page.contains("password: stored") && page.contains("connect_timeout=5"), "{page}");
    assert_eq!(site.submit_form("/connections/dw/test", "").await.status, 303);
    assert!(site.page("/runs").await.contains("connection-test"));
    assert_eq!(site.submit_form("/connections/dw/delete", "").await.status, 303);
    assert_eq!(site.get("/v1/connections/dw").await.status, 404);
}

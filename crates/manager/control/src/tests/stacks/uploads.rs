//! Stacks whose secrets and configs exceed the size of one transaction.

use aws_lc_rs::digest::{SHA256, digest};

use super::*;

/// Returns the spec and the uploads of a stack with six large configs that consist of `byte`.
fn large_stack(byte: u8) -> (StackSpec, Vec<StackSpec>) {
    let mut stack = shop_with(|stack| {
        stack.configs.extend((0..6).map(|index| {
            let annotations = annotations(&format!("shop_large{index}"));
            let spec =
                ConfigSpec { annotations, data: vec![byte; 900 << 10], ..Default::default() };
            ConfigDeclaration { spec: Some(spec), ..Default::default() }
        }));
    });
    let uploads = stack.split_uploads(|data| digest(&SHA256, data).as_ref().to_vec());
    (stack, uploads)
}

async fn upload(context: &ControlContext, uploads: Vec<StackSpec>) {
    for spec in uploads {
        handlers::upload(context, UploadStackFilesRequest { spec: Some(spec) }).await.unwrap();
    }
}

#[tokio::test]
async fn deployment_selects_uploaded_versions_and_removes_abandoned_ones() {
    let context = test_context().await;
    let (stack, uploads) = large_stack(b'a');
    assert_eq!(uploads.len(), 2);
    assert!(deploy(&context, stack.clone()).await.unwrap_err().contains("was not uploaded"));

    upload(&context, large_stack(b'b').1).await;
    upload(&context, uploads.clone()).await;
    assert!(names::<Service>(&context).is_empty());
    assert_eq!(deploy(&context, stack.clone()).await.unwrap().revision, 1);
    assert_eq!(names::<Config>(&context).len(), 7);
    let data = stored::<Config>(&context, "shop_large5-2").spec.unwrap().data;
    assert!(data == [b'a'; 900 << 10], "the version should have the uploaded data");

    upload(&context, uploads).await;
    assert!(deploy(&context, stack).await.unwrap().changes.is_empty());
}

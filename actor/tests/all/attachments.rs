//! Large objects that belong to durable actors.

use gritmesh_actor::testing::TestActor;
use gritmesh_actor::{
    AttachmentError, CallError, Context, LargeBlob, Map, StateError, Value, actor, handlers,
};
use gritmesh_runtime::FailureCode;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum Refusal {
    #[error("as instructed")]
    Requested,
    #[error(transparent)]
    Attachment(#[from] AttachmentError),
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Album {
    pages: u64,
}

#[handlers(crate = gritmesh_actor)]
impl Album {
    /// Writes a picture in two parts.
    async fn paint(&mut self, name: String, refuses: bool, ctx: &mut Context<'_>) -> Result<u64, Refusal> {
        let mut picture = ctx.objects().create(&name).await?;
        picture.write(name.as_bytes()).await?;
        picture.write(b" painted").await?;
        let painted = picture.finish().await?;
        if refuses { Err(Refusal::Requested) } else { Ok(painted.bytes) }
    }

    async fn paste(
        &mut self,
        name: String,
        id: String,
        ctx: &mut Context<'_>,
    ) -> Result<u64, AttachmentError> {
        Ok(ctx.objects().attach(&name, &id).await?.bytes)
    }

    async fn tear_out(&mut self, name: String, ctx: &mut Context<'_>) -> Result<bool, AttachmentError> {
        ctx.objects().remove(&name)
    }

    async fn burn(&mut self, ctx: &mut Context<'_>) {
        ctx.delete_self();
    }

    #[query]
    async fn look(&self, name: String, ctx: &mut Context<'_>) -> Result<String, AttachmentError> {
        let seen = ctx.objects().read(&name, 1..u64::MAX).await?;
        Ok(String::from_utf8(seen).unwrap())
    }

    #[query]
    fn names(&self, ctx: &mut Context<'_>) -> Result<Vec<String>, AttachmentError> {
        Ok(ctx.objects().list()?.into_iter().map(|(name, _)| name).collect())
    }

    #[query]
    async fn scribble(&self, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        ctx.objects().create("scribble").await.map(drop)
    }
}

#[actor(volatile, crate = gritmesh_actor)]
#[derive(Default)]
struct Screen;

#[handlers(crate = gritmesh_actor)]
impl Screen {
    async fn show(&mut self, ctx: &mut Context<'_>) -> Result<(), AttachmentError> {
        ctx.objects().create("picture").await.map(drop)
    }
}

/// Keeps one picture in a field.
#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Frame {
    picture: LargeBlob,
    sealed: Value<LargeBlob>,
}

#[handlers(crate = gritmesh_actor)]
impl Frame {
    async fn paint(&mut self, text: String, ctx: &mut Context<'_>) -> Result<LargeBlob, AttachmentError> {
        let mut picture = ctx.objects().create_blob().await?;
        picture.write(text.as_bytes()).await?;
        self.picture = picture.finish().await?;
        Ok(self.picture.clone())
    }

    async fn hang(&mut self, picture: LargeBlob) {
        self.picture = picture;
    }

    async fn copy(&mut self, id: String, ctx: &mut Context<'_>) -> Result<u64, AttachmentError> {
        self.picture = ctx.objects().keep_blob(&id).await?;
        Ok(self.picture.len())
    }

    async fn seal(&mut self) -> Result<(), StateError> {
        self.sealed.set(&self.picture)
    }

    #[query]
    async fn look(&self, ctx: &mut Context<'_>) -> Result<Vec<u8>, AttachmentError> {
        ctx.objects().read_blob(&self.picture, 1..5).await
    }

    #[query]
    fn names(&self, ctx: &mut Context<'_>) -> Result<usize, AttachmentError> {
        Ok(ctx.objects().list()?.len())
    }
}

#[test]
fn a_field_contains_an_object_without_a_name() {
    let mut frame = TestActor::<Frame>::new("1");
    assert_eq!(frame.call(|frame| frame.look()), Ok(Vec::new()), "the initial blob is empty");
    let sea = frame.call(|frame| frame.paint("the sea".into())).unwrap();
    assert_eq!((sea.len(), frame.call(|frame| frame.look())), (7, Ok(b"he s".to_vec())));
    assert_eq!(frame.call(|frame| frame.names()), Ok(0));
    assert_eq!(frame.call(|frame| frame.hang(sea.clone())), Ok(()), "the actor has this blob");
    assert!(frame.call(|frame| frame.seal()).is_err(), "a `Value` cannot contain a blob");
}

#[test]
fn the_blob_of_another_actor_is_refused_but_its_object_can_be_kept() {
    let mut frame = TestActor::<Frame>::new("1");
    let sea = frame.call(|frame| frame.paint("the sea".into())).unwrap();
    let mut other = TestActor::<Frame>::new("2");
    assert!(other.call(|other| other.hang(sea)).is_err());
    assert_eq!(other.call(|other| other.look()), Ok(Vec::new()), "the state is unchanged");
    let id = other.store_object(b"the sea");
    assert_eq!(other.call(|other| other.copy(id)), Ok(7));
    assert_eq!(other.call(|other| other.look()), Ok(b"he s".to_vec()));
    let sky = other.call(|other| other.paint("the sky".into())).unwrap();
    assert_eq!(other.call(|other| other.hang(LargeBlob::default())), Ok(()));
    assert!(other.call(|other| other.hang(sky)).is_err(), "the actor has released this blob");
}

#[actor(crate = gritmesh_actor)]
#[derive(Default, Serialize, Deserialize)]
struct Shelf {
    dusted: u64,
    poster: LargeBlob,
    books: Map<u64, LargeBlob>,
}

#[handlers(crate = gritmesh_actor)]
impl Shelf {
    async fn dust(&mut self) {
        self.dusted += 1;
    }

    async fn put(&mut self, place: u64, book: LargeBlob) -> Result<(), StateError> {
        self.books.insert(&place, &book)
    }
}

/// A blob as a client can make it up.
fn without_key(id: &str, bytes: u64) -> LargeBlob {
    serde_json::from_value(serde_json::json!({ "$large_blob": "", "id": id, "bytes": bytes })).unwrap()
}

#[test]
fn a_blob_without_a_key_is_refused() {
    let (mut frame, mut shelf) = (TestActor::<Frame>::new("1"), TestActor::<Shelf>::new("1"));
    let id = frame.store_object(b"a sea");
    for blob in [without_key(&id, 5), without_key(&id, 0), without_key("", 5)] {
        let hung = frame.call(|frame| frame.hang(blob.clone()));
        assert!(format!("{hung:?}").contains("keep_blob"), "{hung:?}");
        let put = shelf.call(|shelf| shelf.put(1, blob.clone()));
        assert!(format!("{put:?}").contains("keep_blob"), "{put:?}");
    }
    assert_eq!(frame.state().picture, LargeBlob::default());
    assert!(shelf.state().books.is_empty());
    assert!(shelf.call(|shelf| shelf.put(1, LargeBlob::default())).is_ok());
}

#[test]
fn a_state_that_already_has_a_blob_without_a_key_stays_writable() {
    let blob = without_key("0a", 5);
    let state = Shelf { poster: blob.clone(), ..Shelf::default() };
    let mut shelf = TestActor::<Shelf>::new("1").with_state(state);
    assert_eq!(shelf.call(|shelf| shelf.dust()), Ok(()));
    assert_eq!(shelf.state().poster, blob);

    let mut state = Shelf::default();
    state.books.insert(&1_u64, &blob).unwrap();
    let mut shelf = TestActor::<Shelf>::new("2").with_state(state);
    assert!(shelf.call(|shelf| shelf.put(1, blob.clone())).is_ok());
    assert!(shelf.call(|shelf| shelf.put(2, blob.clone())).is_err(), "this entry had no such blob");
    assert!(shelf.call(|shelf| shelf.put(1, LargeBlob::default())).is_ok());
}

fn names(album: &mut TestActor<Album>) -> Vec<String> {
    album.call(|album| album.names()).unwrap()
}

#[test]
fn an_actor_writes_reads_replaces_and_removes_its_objects() {
    let mut album = TestActor::<Album>::new("1");
    assert_eq!(album.call(|album| album.paint("sea".into(), false)), Ok(11));
    assert_eq!(album.call(|album| album.look("sea".into())), Ok("ea painted".into()));
    let id = album.store_object(b"a photo");
    assert_eq!(album.call(|album| album.paste("sea".into(), id.clone())), Ok(7));
    assert_eq!(album.call(|album| album.paste("lake".into(), id.clone())), Ok(7), "one object has two names");
    assert_eq!(album.call(|album| album.tear_out("sea".into())), Ok(true));
    assert_eq!(album.call(|album| album.tear_out("sea".into())), Ok(false));
    assert_eq!(names(&mut album), ["lake"]);
    assert_eq!(album.call(|album| album.look("lake".into())), Ok(" photo".into()));
    assert_eq!(album.call(|album| album.burn()), Ok(()));
    assert_eq!(names(&mut album), Vec::<String>::new());
}

#[test]
fn a_refused_handler_changes_no_objects() {
    let mut album = TestActor::<Album>::new("1");
    assert!(album.call(|album| album.paint("sea".into(), true)).is_err());
    assert_eq!(names(&mut album), Vec::<String>::new());
}

#[test]
fn wrong_uses_are_refused_with_a_reason() {
    let mut album = TestActor::<Album>::new("1");
    assert_eq!(album.call(|album| album.scribble()), Err(CallError::Failed(AttachmentError::Query)));
    let missing = AttachmentError::Missing { name: "sea".into() };
    assert_eq!(album.call(|album| album.look("sea".into())), Err(CallError::Failed(missing)));
    let pasted = album.call(|album| album.paste("a".repeat(256), "1".into()));
    assert_eq!(pasted, Err(CallError::Failed(AttachmentError::BadName { bytes: 256 })));
    let unknown = album.call(|album| album.paste("sea".into(), "1".into()));
    let Err(CallError::Failed(AttachmentError::Failed { code, .. })) = unknown else { panic!("{unknown:?}") };
    assert_eq!(code, FailureCode::NotFound);
    let mut screen = TestActor::<Screen>::new("1");
    assert_eq!(screen.call(|screen| screen.show()), Err(CallError::Failed(AttachmentError::NotDurable)));
}

#[test]
fn the_number_of_objects_is_limited() {
    let mut album = TestActor::<Album>::new("1");
    let id = album.store_object(b"stamp");
    for number in 0..1_000 {
        assert_eq!(album.call(|album| album.paste(number.to_string(), id.clone())), Ok(5));
    }
    let one_more = album.call(|album| album.paste("one more".into(), id.clone()));
    assert_eq!(one_more, Err(CallError::Failed(AttachmentError::TooMany)));
    assert_eq!(album.call(|album| album.paste("7".into(), id.clone())), Ok(5), "it replaces another one");
}

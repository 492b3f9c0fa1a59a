//! Makes one stage of a Dockerfile, step by step.

use std::io::{self, PipeWriter};
use std::path::Path;
use std::sync::Arc;

use futures::future::BoxFuture;
use swarm_dockerfile::{Base, Budget, Instruction, Planned, Step, trigger};
use swarm_engine::image::{
    Image, ImageError, Layer, Platform, PullOptions, Reference, Step as Known, Tree,
};

use crate::cache::{self, Cache, note};
use crate::draft::Draft;
use crate::emulation::is_same;
use crate::entries::Entries;
use crate::error::{BuildError, Result, blocking};
use crate::events::{Place, Teller, What};
use crate::key::Key;
use crate::owners;
use crate::request::{Context, Named};
use crate::work::Work;

/// Most bytes of the configurations and histories of all stages. Those of large builds have some megabytes.
const MAX_TEXTS: usize = 256 << 20;

/// Digits of an id by which a base image is found. Fewer are a name, as in `FROM ada`.
const ID: usize = 12;

/// A stage while it is made.
pub(crate) struct Stage {
    pub work: Arc<Work>,
    /// Its place in the file.
    pub index: usize,
    /// Places of the stages that its instructions name.
    pub needs: Vec<usize>,
    /// The number of the next step among all.
    pub number: usize,
    pub draft: Draft,
    /// Bytes of its texts, as they were measured last.
    pub length: usize,
    pub teller: Teller,
}

impl Stage {
    /// Makes all of it.
    pub async fn make(mut self, planned: &Planned) -> Result<Draft> {
        let work = self.work.clone();
        let stage = &work.file.stages[self.index];
        self.announce(0, &stage.text).await;
        let begun = self.begin(planned).await;
        self.teller.conclude(begun, (stage.line, stage.line)).await?;
        for (at, step) in stage.steps.iter().enumerate() {
            self.announce(at + 1, &step.text).await;
            let made = self.step(step, work.file.escape).await;
            self.teller.conclude(made, step.lines).await?;
        }
        Ok(self.draft)
    }

    /// Another stage, which this one begins with or takes files from.
    async fn other(&self, index: usize) -> Result<Arc<Draft>> {
        match self.work.late.get(&index) {
            None => self.work.stage(index).await,
            Some(late) => late.get_or_try_init(|| self.make_late(index)).await.cloned(),
        }
    }

    fn make_late(&self, index: usize) -> BoxFuture<'_, Result<Arc<Draft>>> {
        Box::pin(async move {
            let work = self.work.clone();
            let planned = work.file.planned(index, &|name| work.global.get(name))?;
            let place = Place { stage: index, step: 0 };
            let teller = Teller { place, ..self.teller.clone() };
            let (needs, draft) = (planned.needs.clone(), Draft::default());
            let stage = Stage { work, index, needs, number: 1, draft, length: 0, teller };
            stage.make(&planned).await.map(Arc::new)
        })
    }

    async fn announce(&mut self, step: usize, text: &str) {
        self.teller.place.step = step;
        let (number, total, text) = (self.number, self.work.steps, text.to_owned());
        self.number += 1;
        self.teller.tell(What::Began { number, total, text }).await;
    }

    async fn begin(&mut self, planned: &Planned) -> Result<()> {
        let work = self.work.clone();
        let stage = &work.file.stages[self.index];
        match &planned.base {
            Base::Scratch => {
                self.teller.tell(What::Base(String::new())).await;
                self.draft = Draft::on_scratch();
            }
            Base::Stage(index) => self.draft = Draft::on_stage(&*self.other(*index).await?),
            Base::Image(name) => match work.named(name) {
                Some(Named::Files(files)) => self.add_files(files, &stage.text).await?,
                Some(Named::Made(made)) => {
                    work.held.add(&made.draft.layers);
                    self.draft = Draft::on_result(&made.draft);
                }
                _ => {
                    let platform = match &planned.platform {
                        Some(text) => text.parse()?,
                        None => work.platform.clone(),
                    };
                    let image = self.image(name, &platform).await?;
                    self.teller.tell(What::Base(image.id.clone())).await;
                    self.draft = Draft::on(image);
                }
            },
        }
        self.measure()?;
        self.trigger(stage.line).await
    }

    /// Notes how long the draft is now. All of them stay until the build ends, and a few lines make each one long.
    fn measure(&mut self) -> Result<()> {
        let length = self.draft.length();
        let mut all = self.work.length.lock();
        *all = *all + length - std::mem::replace(&mut self.length, length);
        match *all {
            0..=MAX_TEXTS => Ok(()),
            _ => {
                let text = format!("the texts of all stages are longer than {MAX_TEXTS} bytes");
                Err(BuildError::Refused(text))
            }
        }
    }

    /// Carries out what the base has for those that are built on it.
    async fn trigger(&mut self, line: usize) -> Result<()> {
        let triggers = std::mem::take(&mut self.draft.config.on_build);
        if !triggers.is_empty() {
            self.teller.tell(What::Triggers(triggers.len())).await;
        }
        for text in triggers {
            self.step(&trigger(&text, line)?, '\\').await?;
        }
        Ok(())
    }

    /// Begins with the files of a folder.
    async fn add_files(&mut self, files: &Context, made_by: &str) -> Result<()> {
        let (tree, now, newest) = (files.tree(), self.work.time(), self.work.epoch);
        let (entries, key) = blocking(move || {
            let mut entries = Entries::on(Tree::default(), now);
            if let Some(root) = tree.root().map_err(BuildError::io("read a context"))? {
                entries.add_content(&root, Path::new("/"))?;
            }
            let mut key = Key::of("files");
            entries.identify(&mut key)?;
            Ok((entries, key))
        })
        .await?;
        let write = move |output| entries.write(output, newest);
        self.add_layer(key, made_by.to_owned(), write).await.map(drop)
    }

    /// An image of this node, or of its registry.
    async fn image(&self, name: &str, platform: &Platform) -> Result<Image> {
        let (work, images) = (&self.work, self.work.images());
        let name = match work.named(name) {
            Some(Named::Image(meant)) => meant.as_str(),
            _ => name,
        };
        let wanted = match name.len() {
            ..ID => Reference::parse(name)?.familiar(),
            _ => name.to_owned(),
        };
        let known = match work.request.pull {
            true => None,
            false => match images.get_for(&wanted, platform).await {
                Err(ImageError::NotFound(_)) => None,
                known => Some(known?),
            },
        };
        let image = match known {
            Some(image) => image,
            None => {
                self.teller.tell(What::Pulls(name.to_owned())).await;
                let auth = work.credentials.login(&Reference::parse(name)?.registry).await;
                // Whoever runs the image goes on running the one for this machine.
                let nameless = !is_same(platform, &Platform::host());
                let platform = Some(platform.clone());
                let options = PullOptions { auth, platform, nameless, ..PullOptions::default() };
                images.pull(name, options, |_| {}).await?
            }
        };
        work.held.add(&image.layers);
        Ok(image)
    }

    /// Where this stage looks for steps that were made before.
    fn cache(&self) -> &Cache {
        let name = self.work.file.stages[self.index].name.as_ref();
        let mut anew = self.work.request.no_cache_stages.iter();
        match name.is_some_and(|name| anew.any(|it| it.eq_ignore_ascii_case(name))) {
            true => &Cache::Nowhere,
            false => &self.work.cache,
        }
    }

    async fn step(&mut self, step: &Step, escape: char) -> Result<()> {
        let lookup = |name: &str| self.draft.variable(name);
        let instruction = step.instruction.clone().expand(escape, &lookup);
        let instruction = instruction.map_err(BuildError::Refused)?;
        let made_by = step.text.clone();
        let is_cached = match instruction {
            Instruction::Add(copy) => self.copy(copy, true, made_by).await?,
            Instruction::Copy(copy) => self.copy(copy, false, made_by).await?,
            Instruction::Run(run) => self.run(run).await?,
            Instruction::Workdir(path) if !self.has_folder(&path).await? => {
                let is_cached = self.make_folder(&path, made_by).await?;
                let changed = self.draft.change(Instruction::Workdir(path));
                changed.map_err(BuildError::Refused)?;
                is_cached
            }
            other => self.change(other, escape, made_by)?,
        };
        if is_cached {
            self.teller.tell(What::Cached).await;
        }
        self.measure()
    }

    /// Carries out what changes no file. Gives whether that was done before.
    fn change(&mut self, instruction: Instruction, escape: char, made_by: String) -> Result<bool> {
        let before = self.draft.history.last().map_or("", |entry| &entry.comment);
        let mut key = Key::of("change").with(self.draft.chain()).with(before);
        if let Instruction::Arg(arguments) = &instruction {
            let budget = Budget::default();
            for argument in arguments {
                let lookup = |name: &str| self.draft.variable(name);
                let default =
                    argument.value(escape, &lookup, &budget).map_err(BuildError::Refused)?;
                if let Some(value) = self.work.global.argument(argument, default) {
                    key.add(&value);
                    self.draft.arguments.insert(argument.name.clone(), value);
                }
            }
        }
        key.add(format!("{instruction:?}"));
        self.draft.change(instruction).map_err(BuildError::Refused)?;
        let key = key.finish();
        let is_known = self.cache().has_seen(&self.work.builder.seen, &key);
        note(&mut self.draft, &key, made_by, false);
        Ok(is_known)
    }

    async fn has_folder(&self, path: &str) -> Result<bool> {
        let (tree, path) = (self.tree().await?, self.draft.path(path));
        blocking(move || {
            let walk = tree.walk(&path, true);
            let doing = format!("find {} in the image", path.display());
            Ok(walk.map_err(BuildError::io(doing))?.end().is_some())
        })
        .await
    }

    /// Makes a folder for the image's user.
    async fn make_folder(&mut self, path: &str, made_by: String) -> Result<bool> {
        let (tree, path, now) = (self.tree().await?, self.draft.path(path), self.work.time());
        let user = self.draft.config.user.clone();
        let key = Key::of("folder").with(self.draft.chain()).with(&user);
        let key = key.with(path.as_os_str().as_encoded_bytes());
        let write = move |output: PipeWriter| {
            let owner = if user.is_empty() { Ok((0, 0)) } else { owners::find(&tree, &user) };
            let mut entries = Entries::on(tree, now);
            entries.owner = Some(owner.map_err(io::Error::other)?);
            entries.folder(&path).map_err(io::Error::other)?;
            entries.write(output, None)
        };
        self.add_layer(key, made_by, write).await
    }

    /// Adds the layer that `write` writes, or the one that was made with the same key. Gives whether it was the latter.
    pub async fn add_layer(
        &mut self,
        key: Key,
        made_by: String,
        write: impl FnOnce(PipeWriter) -> io::Result<()> + Send + 'static,
    ) -> Result<bool> {
        let key = self.key(key);
        if self.reuse(&key, &made_by).await? {
            return Ok(true);
        }
        let (images, below) = (self.work.images(), &self.draft.layers);
        let layer = images.add_layer(below, &self.work.held, write).await?;
        self.keep(key, made_by, layer).await?;
        Ok(false)
    }

    /// Completes the key of a step that makes a layer.
    pub fn key(&self, key: Key) -> String {
        let key = key.with(format!("{:?}", self.work.epoch));
        // A stage that is for this machine is the same one for images of all platforms.
        match self.draft.platform.as_ref().unwrap_or(&self.work.platform) {
            own if is_same(own, &Platform::host()) => key.finish(),
            other => key.with(other.to_string()).finish(),
        }
    }

    /// Takes over what was made with the same key, if anything was.
    pub async fn reuse(&mut self, key: &str, made_by: &str) -> Result<bool> {
        let Some(known) = self.cache().find(self.work.images(), key).await? else {
            return Ok(false);
        };
        if known.has_layer
            && let Some(layer) = known.layers.last()
        {
            // It may have been made on other layers.
            let below = self.draft.layers.last().map(|layer| layer.chain_id.as_str());
            let chain_id = Layer::chain(below, &layer.diff_id);
            self.draft.layers.push(Layer { chain_id, ..layer.clone() });
            self.draft.created = known.created;
        }
        self.work.held.add(&self.draft.layers);
        note(&mut self.draft, key, made_by.to_owned(), known.has_layer);
        Ok(true)
    }

    /// Adds a layer that was just made, and has the next builds find it.
    pub async fn keep(&mut self, key: String, made_by: String, layer: Option<Layer>) -> Result<()> {
        let has_layer = layer.is_some();
        if has_layer {
            self.draft.created = Some(self.work.created());
        }
        self.draft.layers.extend(layer);
        note(&mut self.draft, &key, made_by.clone(), has_layer);
        let now = cache::now();
        let step = Known {
            key,
            layers: self.draft.layers.clone(),
            has_layer,
            created: self.draft.created.clone(),
            made_by: cache::told(made_by),
            made_at: now,
            used_at: now,
            uses: 1,
        };
        Ok(self.work.images().keep_step(step).await?)
    }

    /// The files of the image so far.
    pub async fn tree(&self) -> Result<Tree> {
        Ok(Tree::of(self.work.images().unpacked_layers(&self.draft.layers).await?))
    }

    /// The files of another stage or image.
    pub async fn tree_of(&self, name: &str) -> Result<Tree> {
        let file = &self.work.file;
        // What the base has for those that are built on it may name a later stage too. That could wait for this one.
        let later = || file.source(name, self.index).filter(|index| self.needs.contains(index));
        let stage = file.stage(name, self.index).or_else(later);
        let layers = match (stage, self.work.named(name)) {
            (Some(index), _) => self.other(index).await?.layers.clone(),
            (None, Some(Named::Files(files))) => return Ok(files.tree()),
            (None, Some(Named::Made(made))) => made.draft.layers.clone(),
            (None, _) => self.image(name, &self.work.platform).await?.layers,
        };
        Ok(Tree::of(self.work.images().unpacked_layers(&layers).await?))
    }
}

/// Whether a path is one of these or above one.
pub(crate) fn missing(tree: &Tree, path: &Path) -> Result<Vec<std::path::PathBuf>> {
    let doing = format!("find {} in the image", path.display());
    let walk = tree.walk(path, true).map_err(BuildError::io(doing))?;
    let mut at = walk.found.last().map_or("/".into(), |node| node.path.clone());
    let next = |name| {
        at.push(name);
        at.clone()
    };
    Ok(walk.missing.iter().map(next).collect())
}

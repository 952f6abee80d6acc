//! Tells the operator what a run waits for, whenever that changes.

pub(super) struct Progress<'a> {
    on_wait: &'a mut dyn FnMut(&[String]),
    shown: Vec<String>,
}

impl<'a> Progress<'a> {
    pub(super) const fn new(on_wait: &'a mut dyn FnMut(&[String])) -> Self {
        Self {
            on_wait,
            shown: Vec::new(),
        }
    }

    pub(super) fn show(&mut self, waits: &[String]) {
        if waits != self.shown {
            self.shown = waits.to_vec();
            (self.on_wait)(waits);
        }
    }
}

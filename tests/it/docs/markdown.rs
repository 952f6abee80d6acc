//! Finds the links, anchors, prose and TOML blocks of a Markdown page.

use std::collections::BTreeSet;

use pulldown_cmark::{CodeBlockKind, Event, LinkType, Options, Parser, Tag, TagEnd};

#[derive(Default)]
pub(super) struct Page {
    /// The destinations of links and images.
    pub(super) links: Vec<Located>,
    pub(super) anchors: BTreeSet<String>,
    /// The text outside of code.
    pub(super) prose: Vec<Located>,
    /// The contents of each block, with the line of its opening fence.
    pub(super) toml_blocks: Vec<Located>,
}

pub(super) struct Located {
    pub(super) line: usize,
    pub(super) text: String,
}

impl Page {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "most Markdown events are irrelevant here"
    )]
    pub(super) fn parse(source: &str) -> Self {
        let mut page = Self::default();
        // The text since the start of the last heading or code block.
        let mut text = String::new();
        let mut toml_line = None;
        let mut is_in_block = false;
        for (event, range) in Parser::new_ext(source, Options::ENABLE_TABLES).into_offset_iter() {
            let line = || source[..range.start].matches('\n').count() + 1;
            match event {
                Event::Start(Tag::Heading { .. }) => text.clear(),
                Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => {
                    text.clear();
                    is_in_block = true;
                    toml_line = (language.split([' ', ',']).next() == Some("toml")).then(line);
                }
                Event::Text(part) if !is_in_block => {
                    text.push_str(&part);
                    page.prose.push(Located {
                        line: line(),
                        text: part.to_string(),
                    });
                }
                Event::Text(part) | Event::Code(part) => text.push_str(&part),
                Event::End(TagEnd::Heading(_)) => page.add_heading(&text),
                Event::End(TagEnd::CodeBlock) => {
                    is_in_block = false;
                    let text = text.clone();
                    page.toml_blocks
                        .extend(toml_line.take().map(|line| Located { line, text }));
                }
                Event::Start(
                    Tag::Link {
                        dest_url,
                        link_type,
                        ..
                    }
                    | Tag::Image {
                        dest_url,
                        link_type,
                        ..
                    },
                ) if link_type != LinkType::Email => page.links.push(Located {
                    line: line(),
                    text: dest_url.to_string(),
                }),
                Event::Html(html) | Event::InlineHtml(html) => {
                    let ids = [" id=\"", " name=\""].map(|start| html.split(start).skip(1));
                    let ids = ids
                        .into_iter()
                        .flatten()
                        .filter_map(|rest| rest.split('"').next());
                    page.anchors.extend(ids.map(str::to_owned));
                }
                _ => {}
            }
        }
        page
    }

    /// Follows GitHub: lower case, dashes for spaces, no punctuation, and numbers for repeats.
    fn add_heading(&mut self, heading: &str) {
        let slug = heading
            .to_lowercase()
            .replace(' ', "-")
            .replace(|c: char| !c.is_alphanumeric() && c != '-' && c != '_', "");
        let mut anchor = slug.clone();
        for repeat in 1.. {
            if self.anchors.insert(anchor) {
                break;
            }
            anchor = format!("{slug}-{repeat}");
        }
    }
}

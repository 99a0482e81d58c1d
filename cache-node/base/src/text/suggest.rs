//! PURE. "Did you mean": finds the known word that is closest to a misspelt one.

/// Longest word that is compared, in characters; bounds the work for long input.
const WORD_CHARS_MAX: usize = 64;

/// The known word closest to `word`, if it is similar enough.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let length = word.chars().count();
    if length == 0 || length > WORD_CHARS_MAX {
        return None;
    }
    let distance_max = (length / 3).clamp(1, 3);
    known
        .into_iter()
        .map(|candidate| (strsim::osa_distance(word, candidate), candidate))
        .filter(|(distance, _)| *distance <= distance_max)
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

#[cfg(test)]
mod tests {
    use super::*;

    const KNOWN: [&str; 4] = ["listen", "super_nodes", "data_dir", "name"];

    #[test]
    fn typos_get_a_suggestion() {
        let typos = [("lisen", "listen"), ("supernodes", "super_nodes"), ("nmae", "name")];
        for (typo, meant) in typos {
            assert_eq!(nearest(typo, KNOWN), Some(meant), "{typo}");
        }
    }

    #[test]
    fn unrelated_words_get_no_suggestion() {
        for word in ["", "budget", "x", &"n".repeat(WORD_CHARS_MAX + 1)] {
            assert_eq!(nearest(word, KNOWN), None, "{word:?}");
        }
    }
}

// Puts the hits of ranking.js into the form that the theme shows.
import { plain } from "./words.js";

const EXCERPT_WORDS = 28;

/** The theme expects a list for each page. With one hit in each list, every section has its own rank. */
export function shown({ hits, telling, isAsked }) {
  // The theme highlights these terms on the page, also inside other words.
  const terms = Object.fromEntries(telling.filter((word) => word.length > 3).map((word) => [word, true]));
  const escaped = (text) => text.replaceAll("&", "&amp;").replaceAll("<", "&lt;");
  const marked = (word) => `<span class="word">${isAsked(word) ? `<mark>${escaped(word)}</mark>` : escaped(word)}</span>`;
  const html = (text) => text.map(marked).join(" ");
  return hits.map(({ location, score, page, title, text }) => {
    // In such a list the theme shows only a title, so the title brings the page's name and the excerpt.
    const heading = split(title);
    // An excerpt has no block of commands, because it would lack their warnings.
    const sentences = text.replace(/<pre>.*?<\/pre>/gs, " ").split(/(?<=\.)\s|<\/(?:p|li)>/).map(split);
    const start = heading.some(isAsked) ? 0 : bestSentence(sentences, isAsked);
    const parts = [html(heading), `<small>${escaped(page)}</small>`, `<p>${html(excerpt(sentences.slice(start).flat()))}</p>`];
    return [{ location, score, title: parts.join(" "), text: "", terms }];
  });
}

const split = (html) => plain(html).match(/\S+/g) ?? [];
const excerpt = (text) => (text.length > EXCERPT_WORDS ? [...text.slice(0, EXCERPT_WORDS), "…"] : text);

/** Returns the number of the first sentence that has the most words of the query. */
function bestSentence(sentences, isAsked) {
  const counts = sentences.map((sentence) => new Set(sentence.slice(0, EXCERPT_WORDS).filter(isAsked)).size);
  return counts.indexOf(Math.max(...counts));
}

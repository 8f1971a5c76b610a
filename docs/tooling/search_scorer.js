// Ranks search results. By default, Sphinx gives the same score to every page that has a search word in any heading.
// It expects this global object, and the numbers are its defaults.
var Scorer = {
  objNameMatch: 11,
  objPartialMatch: 6,
  objPrio: { 0: 15, 1: 5, 2: -5 },
  objPrioDefault: 0,
  title: 15,
  partialTitle: 7,
  term: 5,
  partialTerm: 2,

  // Prefer titles that contain the query, and rank the guides above the references and the developer pages.
  score([page, title, , , score]) {
    const query = (new URLSearchParams(window.location.search).get("q") ?? "").trim().toLowerCase();
    const titleBonus = title.toLowerCase().includes(query) ? 10 : 0;
    const penalty = /^docs\/(develop|decisions)\//.test(page) ? 8 : page.startsWith("docs/reference/") ? 1 : 0;
    return score + titleBonus - penalty;
  },
};

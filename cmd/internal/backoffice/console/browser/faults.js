// Returns a message for each layout or accessibility violation at the given viewport width.
(asked) => {
	const faults = new Set();
	const shown = (e) => e.checkVisibility() && !e.closest(".hear, .skip");
	const said = (e) => `${e.tagName.toLowerCase()} “${e.textContent.trim().slice(0, 30)}”`;

	const width = document.documentElement.scrollWidth;
	if (width > asked) faults.add(`is ${width}px wide, want at most ${asked}px`);
	if (document.querySelectorAll("h1").length !== 1) faults.add("must have exactly one h1");
	if (document.querySelector("[style], style, script:not([src])")) {
		faults.add("has an inline style or script");
	}

	const ids = [...document.querySelectorAll("[id]")].map((e) => e.id);
	ids.filter((id, i) => ids.indexOf(id) !== i).forEach((id) => faults.add(`has the id ${id} twice`));
	for (const name of ["aria-labelledby", "aria-describedby"]) {
		for (const e of document.querySelectorAll(`[${name}]`)) {
			const named = e.getAttribute(name).trim().split(/\s+/);
			named.filter((id) => !ids.includes(id))
				.forEach((id) => faults.add(`has an ARIA reference to the missing id ${id}`));
		}
	}
	for (const e of document.querySelectorAll("input:not([type=hidden], [hidden]), select, textarea")) {
		if (!e.labels.length) faults.add(`has no label for ${e.name}`);
	}
	const targets = "a[href], button, summary, select, input:not([type=hidden], [type=radio], [type=checkbox])";
	for (const e of document.querySelectorAll(targets)) {
		const { width, height } = e.getBoundingClientRect();
		const inText = e.tagName === "A" && getComputedStyle(e).display === "inline"; // exempt by WCAG 2.5.8
		if (shown(e) && !inText && Math.min(width, height) < 24) faults.add(`has a small target: ${said(e)}`);
	}

	// A canvas converts any CSS color to RGBA values.
	const canvas = document.createElement("canvas").getContext("2d", { willReadFrequently: true });
	const known = new Map();
	const rgba = (colour) => {
		if (!known.has(colour)) {
			canvas.clearRect(0, 0, 1, 1);
			canvas.fillStyle = colour;
			canvas.fillRect(0, 0, 1, 1);
			known.set(colour, canvas.getImageData(0, 0, 1, 1).data);
		}
		return known.get(colour);
	};
	const light = (c) => [0.2126, 0.7152, 0.0722].reduce((sum, share, i) => {
		const v = c[i] / 255;
		return sum + share * (v <= 0.04045 ? v / 12.92 : ((v + 0.055) / 1.055) ** 2.4);
	}, 0);
	const behind = (e) => {
		for (; e; e = e.parentElement) {
			const c = rgba(getComputedStyle(e).backgroundColor);
			if (c[3] === 255) return c;
		}
		return rgba("white");
	};
	for (const e of document.querySelectorAll("body *")) {
		const text = [...e.childNodes].some((n) => n.nodeType === Node.TEXT_NODE && n.data.trim());
		if (!text || !shown(e) || e.closest("option, :disabled")) continue;
		const isOpen = getComputedStyle(e).overflowX === "visible" && !e.closest("thead"); // hidden on phones
		if (isOpen && e.clientWidth > 0 && e.scrollWidth > e.clientWidth) {
			faults.add(`has overflowing text: ${said(e)}`);
		}
		const [low, high] = [light(rgba(getComputedStyle(e).color)), light(behind(e))].sort((a, b) => a - b);
		const ratio = (high + 0.05) / (low + 0.05);
		if (ratio < 4.5) faults.add(`has contrast ${ratio.toFixed(1)}, want >= 4.5: ${said(e)}`);
	}
	return [...faults];
}

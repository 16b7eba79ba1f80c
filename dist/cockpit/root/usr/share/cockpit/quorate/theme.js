// Follows the light or dark style that the user has chosen in Cockpit's shell.

const systemDark = matchMedia("(prefers-color-scheme: dark)");

function follow(event) {
    const style = event?.detail?.style ?? localStorage.getItem("shell:style") ?? "auto";
    document.documentElement.classList.toggle("dark", style === "dark" || (style === "auto" && systemDark.matches));
}

systemDark.addEventListener("change", follow);
addEventListener("storage", follow);
addEventListener("cockpit-style", follow);
follow();

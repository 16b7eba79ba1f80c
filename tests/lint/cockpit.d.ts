// The page loads this library of Cockpit by a script tag. No package has its types.
declare const cockpit: any;
